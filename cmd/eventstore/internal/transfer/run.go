package transfer

import (
	"context"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// Source is the origin of a copy, as returned by [FromServer] or [FromFile].
type Source func(*plan) streamcopy.Source

// Sink is the destination of a copy, as returned by [ToServer] or [ToFile].
type Sink func(*plan) streamcopy.Sink

// Job specifies what [Run] copies.
type Job struct {
	streamcopy.Options

	From   Source
	To     Sink
	ToHTTP *admin.Admin // the sink's HTTP API, used to check whether its projections are running; may be nil
	Groups bool         // copy the groups on the selected streams too, with their parked messages
}

// plan is the state of one copy. It extends streamcopy.Plan with the consumer groups. Sources and sinks keep their own
// pointer to it, because the streamcopy.Plan that is passed to their methods lacks the groups.
type plan struct {
	*streamcopy.Plan

	toHTTP       *admin.Admin
	copiesGroups bool
	groups       []*group
	names        nameIndex // stores each stream name once for all groups, to save memory
}

// Run is [streamcopy.Plan.Run] with groups.
func Run(ctx context.Context, job Job) (streamcopy.Report, error) {
	p := &plan{
		Plan:         streamcopy.NewPlan(job.Options),
		toHTTP:       job.ToHTTP,
		copiesGroups: job.Groups,
		names:        make(nameIndex),
	}
	p.SummarizeGroups = p.summarizeGroups
	return p.Run(ctx, job.From(p), job.To(p))
}
