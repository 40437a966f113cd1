package streamcopy

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Source is the origin of a copy, such as a [ServerSource]. It can be used for only one run.
type Source interface {
	// FindChanges scans the source, and adds to the round the streams that have changed since its last call.
	FindChanges(ctx context.Context, p *Plan) error
	// Events calls f for the events of the round's streams, in order. An event is valid only during the call. For a
	// deleted stream, it calls f with nil at the position of the delete, if it knows that position.
	Events(ctx context.Context, p *Plan, f func(*Stream, *eventstore.Event) error) error
}

// Sink is the destination of a copy, such as a [ServerSink]. It can be used for only one run.
type Sink interface {
	// Inspect finds out what the sink has of the streams of the round.
	Inspect(ctx context.Context, p *Plan) error
	// Check finds out which writes of the round the sink would reject. It stores nothing.
	Check(ctx context.Context, p *Plan) error
	// Store stores the round. It calls events once, which calls Write and Remove.
	Store(ctx context.Context, p *Plan, events func() error) error
	// Write takes the next event that the sink lacks.
	Write(ctx context.Context, p *Plan, s *Stream, e *eventstore.Event) error
	// Remove takes the delete of a stream.
	Remove(ctx context.Context, p *Plan, s *Stream) error
	// Verify reads what the round has stored. Afterwards, the fields To and Got of its streams are up to date.
	Verify(ctx context.Context, p *Plan) error
	// BetweenRounds is called after each round except the last.
	BetweenRounds(ctx context.Context, p *Plan) error
	// Finish is called after the last round.
	Finish(ctx context.Context, p *Plan) error
}

// Options specifies what a run copies, and how.
type Options struct {
	Select scope.Selection

	// Unordered writes streams concurrently. By default, events have the same order in $all as in the source.
	Unordered bool
	// AcceptOrder continues an ordered copy even if the sink has some events in a different order.
	AcceptOrder bool
	// AcceptAccess continues even if users could read more in the sink than in the source.
	AcceptAccess bool
	// DryRun ends the run before the first write.
	DryRun bool
	// InUse indicates that applications may already be writing to the sink, as they do with eventsrc.Join. The sink's
	// streams may then have additional events, and they keep their own metadata. A stream that has been copied
	// completely is never deleted or truncated, and a stream that cannot be copied does not stop the others.
	InUse bool
	// Stop, if not nil, makes Run follow the source server. When the channel is closed, Run copies what is new one last
	// time and returns.
	Stop <-chan struct{}

	// Verify, if not nil, is called after each round has been stored, and in the last round after the groups have been
	// created. An error ends the run.
	Verify func(context.Context, Round) error
	// OnPlan, if not nil, is called before the first write.
	OnPlan func(Report)
	// OnRound, if not nil, is called after each round while following. Because a round copies what was written during
	// the previous one, the copy has caught up once a round takes less than a second or rounds stop getting shorter.
	OnRound  func(caughtUp bool)
	Progress *Progress // may be nil
}

// Round describes a round that has been stored.
type Round struct {
	UpTo eventstore.Position // the source's log has been copied up to this position
	Last bool                // the sink has the groups too
	Step *Step               // for the progress of the verification
}

// Report describes what a run will copy or has copied.
type Report struct {
	Streams int   // streams in the sink after the run, including deleted ones
	Deleted int   // how many of these streams are deleted
	Events  int64 // events that the run writes
	Present int64 // events that the sink had before
	Fillers int64 // fillers that the run writes
	Groups  int
	Failed  int     // streams that cannot be copied
	Refused int     // problems that block the whole run
	Errors  []error // one for each stream and group that cannot be copied, and for each problem in Refused
	Notes   []string

	streams []*Stream
}

// Each yields the name of each selected stream, with an error if it cannot be copied.
func (r *Report) Each() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, s := range r.streams {
			if !yield(s.Name, s.Err) {
				return
			}
		}
	}
}

var (
	// ErrNothing means that the source has no selected stream or group, or no stream of the selected category.
	ErrNothing = errors.New("there is nothing to copy")
	// ErrIncomplete means that some streams or groups were not copied. Report.Errors has the reasons.
	ErrIncomplete = errors.New("the copy is not complete")
	// ErrRefused means that nothing was written, because the copy would not be complete. Report.Errors has the reasons.
	ErrRefused = errors.New("nothing was copied")
)

// Progress tracks how far a run has come. It is safe to read from another goroutine during the run.
type Progress struct{ step atomic.Pointer[Step] }

// Step is one pass over events.
type Step struct {
	Name        string
	StartedAt   time.Time
	Events      atomic.Int64
	Done, Total atomic.Int64 // in any unit. Total is 0 if it is not known
}

// Step returns the current step, or nil before the first one.
func (p *Progress) Step() *Step { return p.step.Load() }

// Begin starts the next step.
func (p *Progress) Begin(name string) *Step {
	s := &Step{Name: name, StartedAt: time.Now()}
	p.step.Store(s)
	return s
}

// followInterval is how long a continuous copy pauses before it polls the source for new events again.
const followInterval = 200 * time.Millisecond

// NewPlan returns the plan for one run.
func NewPlan(o Options) *Plan {
	if o.Progress == nil {
		o.Progress = new(Progress)
	}
	p := &Plan{Options: o, ByName: make(map[string]*Stream), Others: make(Others), seed: maphash.MakeSeed()}
	p.unmatched = slices.Clone(o.Select.Exclude)
	p.SawName(eventstore.AllStreams)
	return p
}

// Run copies the selected streams. If it returns nil, the sink has all of them as they were in the source at some point
// during the run. After an error or a crash, another run resumes where this one stopped.
func (p *Plan) Run(ctx context.Context, from Source, to Sink) (Report, error) {
	p.From = from
	p.To = to
	if sink, ok := to.(interface{ serverSink() *ServerSink }); ok {
		p.toServer = sink.serverSink()
	}

	var r Report
	err := p.run(ctx, &r)
	p.summarize(&r)
	if err == nil && len(r.Errors) > 0 {
		err = ErrIncomplete
	}
	return r, err
}

// run copies what the source has now. If the caller gave a Stop channel, it keeps copying new events until that channel
// is closed.
func (p *Plan) run(ctx context.Context, r *Report) error {
	var took time.Duration
	for first, last := true, p.Stop == nil; ; first = false {
		start, before := time.Now(), took
		if err := p.prepare(ctx); err != nil {
			return err
		}
		p.count(r)
		if first {
			if err := p.announce(r); err != nil || p.DryRun {
				return err
			}
		}

		if err := p.copy(ctx); err != nil {
			return err
		}
		if last {
			break
		}

		if err := p.To.BetweenRounds(ctx, p); err != nil {
			return err
		}
		if err := p.verifyRound(ctx, false); err != nil {
			return err
		}
		took = time.Since(start)
		if p.OnRound != nil {
			p.OnRound(took < time.Second || !first && took >= before)
		}

		for _, s := range p.Round {
			s.InRound = false
			s.verifiedUpTo = s.From.Last
		}
		p.Round = nil
		p.Progress.Begin("")
		select {
		case <-ctx.Done():
			return pause.ContextError(ctx, nil)
		case <-p.Stop:
			last = true
		case <-time.After(followInterval):
		}
	}

	if err := p.To.Finish(ctx, p); err != nil {
		return err
	}
	p.summarize(r)
	if len(r.Errors) > 0 {
		return nil
	}
	return p.verifyRound(ctx, true)
}

func (p *Plan) verifyRound(ctx context.Context, last bool) error {
	if p.Verify == nil {
		return nil
	}
	return p.Verify(ctx, Round{UpTo: p.UpTo, Last: last, Step: p.Progress.Begin("comparing both servers")})
}

// announce tells the caller what is about to be copied. It returns an error if the copy must not start.
func (p *Plan) announce(r *Report) error {
	for _, name := range p.Select.Streams {
		if s := p.ByName[name]; s == nil || !s.InRound {
			p.Changed(name).fail("the stream does not exist in the source")
		}
	}

	inCategory := func(s *Stream) bool { return strings.HasPrefix(s.Name, p.Select.Category+"-") }
	isEmpty := len(p.streams) == 0 && !p.HasGroups
	lacksCategory := p.Select.Category != "" && !slices.ContainsFunc(p.streams, inCategory)
	if isEmpty || lacksCategory {
		return ErrNothing
	}

	for _, pattern := range p.unmatched {
		p.NoteEach(noteUnmatched, pattern)
	}
	p.summarize(r)
	if p.OnPlan != nil {
		p.OnPlan(*r)
	}

	hasFatalErrors := len(r.Errors) > 0 && !p.InUse
	if hasFatalErrors || r.Refused > 0 {
		return ErrRefused
	}
	return nil
}

// prepare compares the source with the target, to work out what needs copying and whether anything prevents it.
func (p *Plan) prepare(ctx context.Context) error {
	if err := p.From.FindChanges(ctx, p); err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	for _, s := range p.Round {
		s.start = max(s.First, s.verifiedUpTo+1)
	}

	if err := p.To.Inspect(ctx, p); err != nil {
		return fmt.Errorf("read the target: %w", err)
	}
	if err := p.compare(ctx); err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	if err := p.To.Check(ctx, p); err != nil {
		return fmt.Errorf("check the target: %w", err)
	}
	p.noteLeftBehind()
	return nil
}

// stopped reports whether a problem has been found that forbids further writes.
func (p *Plan) stopped() bool {
	hasFailedStream := slices.ContainsFunc(p.Round, (*Stream).failed)
	return len(p.rejections) > 0 || hasFailedStream && !p.InUse
}

// count adds to the report how many events we are about to copy, and how many the target already has.
func (p *Plan) count(r *Report) {
	for _, s := range p.Round {
		if s.Err == nil {
			fillers, events := s.missing()
			r.Fillers += p.fillersToWrite(fillers)
			r.Events += events
			r.Present += max(s.From.Last+1-s.start-events, 0)
		}
	}
}

func (p *Plan) summarize(r *Report) {
	*r = Report{Events: r.Events, Present: r.Present, Fillers: r.Fillers, streams: p.streams}
	r.Refused = len(p.rejections)
	r.Errors = slices.Clone(p.rejections)

	for _, s := range p.streams {
		if s.Err != nil {
			r.Failed++
			r.Errors = append(r.Errors, s.Err)
			continue
		}
		r.Streams++
		if s.From.Soft || s.From.Hard {
			r.Deleted++
		}
	}

	if p.SummarizeGroups != nil {
		p.SummarizeGroups(r)
	}
	r.Notes = append(r.Notes, p.notes.List()...)
}
