// Package verify compares a copy with its source. It is read-only, and shares no state with the code that copies.
//
// Each round has four steps:
//
//  1. Read what is new in $all on both servers, to find the changed streams and their metadata (log.go).
//  2. Read these streams on both servers and compare their readable events (stream.go, metadata.go). See [SampleSize].
//  3. Read the rest of the source's $all. A stream that has changed again is left for the next round.
//  4. Read the new parts of both logs in step to compare their order (order.go).
//
// The last round also compares the groups and the read permissions. The first round reads everything, and later rounds
// read only what has been written since. If a server no longer has the event at which its log ended, the next round
// starts over. Memory use grows with the number of streams, plus 64 bytes for each 64 KiB of log.
package verify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Options specify what the target is expected to have.
type Options struct {
	Select       scope.Selection
	Groups       bool // also compare the groups on the selected streams, with their parked messages
	Unordered    bool // allow a different order in $all
	AcceptAccess bool // allow default ACLs on the target that let users read more
	Stopped      bool // the writers were stopped before the copy's last round, so any later event is an error
}

// Progress has counters that another goroutine may read during a round. The zero value counts nothing.
type Progress struct {
	Events      *atomic.Int64 // events read from the source's log
	Done, Total *atomic.Int64
}

// Round describes a round of a copy.
type Round struct {
	UpTo     eventstore.Position // the target must have the source's log up to this position
	Last     bool                // this is the last round, so the target must have the groups too
	Progress Progress
}

// Verifier compares two servers. Call either [Verifier.Run] once, or [Verifier.After] after each round of a copy. A
// Verifier cannot be used again after an error.
type Verifier struct {
	Options

	from, to *side
	byName   map[string]*stream
	streams  []*stream // all selected streams, in the order in which we found them in the logs
	changed  []*stream // streams that have changed since we last compared them
	failed   []*stream // streams whose last comparison found a problem
	later    []*stream // streams that got new writes while we were comparing, and must be checked again
	newest   *stream   // the most recently written stream in the source
	order    order
	events   atomic.Int64 // counts the events that are equal on both servers

	standalone bool                                       // true when verifying on our own, not as part of a copy
	remembered atomic.Pointer[map[groupKey]groupSnapshot] // the source's groups before the final copy pass
	progress   Progress
	notes      scope.Notes
}

// New returns a verifier for a copy on the server to. The user of from needs permission to read $all.
func New(to, from *eventstore.Client, o Options) *Verifier {
	return &Verifier{Options: o, from: newSide(source, from), to: newSide(target, to), byName: make(map[string]*stream), order: newOrder()}
}

const (
	// recheckDelay is how long we wait before comparing again when the two servers differ. The difference may be
	// temporary, because copying may be in progress, or a server may be about to update a stream's metadata.
	recheckDelay = 300 * time.Millisecond
	// maxCatchUps limits how often Run repeats the comparison because new events have been written in the meantime.
	maxCatchUps = 5
)

// Run compares the current state of both servers, even while writers or a copy are running. If the report has problems,
// the error is [ErrDiffers], [ErrBehind] or [ErrUnreadable].
func (v *Verifier) Run(ctx context.Context, progress Progress) (Report, error) {
	v.standalone = true
	v.setProgress(progress)

	for catchUps := 0; ; catchUps++ {
		if err := v.readLogs(ctx, nil); err != nil {
			return Report{}, err
		}
		if len(v.changed) == 0 && catchUps > 0 {
			break
		}

		if err := v.compareChanged(ctx); err != nil {
			return Report{}, err
		}
		if len(v.failed)+len(v.later) == 0 || catchUps == maxCatchUps {
			break
		}

		if err := pause.For(ctx, recheckDelay); err != nil {
			return Report{}, err
		}
	}

	r, err := v.finishRound(ctx, true)
	if err != nil {
		return r, err
	}
	err = v.checkSelection(&r)
	return r, err
}

// After compares what has changed on either server since the previous call. It returns the same errors as
// [Verifier.Run].
func (v *Verifier) After(ctx context.Context, round Round) (Report, error) {
	v.setProgress(round.Progress)
	if err := v.readLogs(ctx, &round.UpTo); err != nil {
		return Report{}, err
	}

	if len(v.changed) > 0 || round.Last {
		if err := v.compareChanged(ctx); err != nil {
			return Report{}, err
		}
	}

	if slices.ContainsFunc(v.failed, func(s *stream) bool { return !s.later }) {
		// After a write to a soft-deleted stream, the source updates the stream's metadata a moment later. Wait for
		// that update, so that we do not report it as a difference.
		if err := pause.For(ctx, recheckDelay); err != nil {
			return Report{}, err
		}
		if err := v.findLaterWrites(ctx, v.from); err != nil {
			return Report{}, err
		}
	}

	return v.finishRound(ctx, round.Last)
}

// finishRound ends one pass of comparing the two servers. It checks the order of their events, and returns the report.
// If last is true, it also compares permissions, the metadata of projection streams, and groups.
func (v *Verifier) finishRound(ctx context.Context, last bool) (Report, error) {
	var r Report
	if err := v.compareOrder(ctx); err != nil {
		return r, err
	}

	for _, s := range v.failed {
		if s.problem.permanent || !s.later {
			v.add(&r, "stream "+quote(s.name), s.problem)
		}
	}
	v.add(&r, eventstore.AllStreams, v.order.problem)

	if last {
		for _, compare := range []func(context.Context, *Report) error{v.compareDefaults, v.compareProjected, v.compareGroups, v.checkEnds} {
			if err := compare(ctx, &r); err != nil {
				return r, err
			}
		}
		v.count(&r)
	}

	v.progress.Done.Store(endOfRound) // fill the progress bar, which usually stops just short of the end
	r.Events = v.events.Load()
	r.Notes = v.notes.List()
	return r, r.err()
}

// checkEnds reports in r any changes made during the final comparison. A server may have lost events, or a stream may
// have received new ones.
func (v *Verifier) checkEnds(ctx context.Context, r *Report) error {
	for _, d := range []*side{v.from, v.to} {
		if lost, err := d.findEnd(ctx); err != nil {
			return err
		} else if lost {
			v.add(r, d.String(), differs("it lost events during the verification"))
		}
	}

	for _, s := range v.later {
		switch {
		case v.standalone:
			v.add(r, "stream "+quote(s.name), behind("it is still being written"))
		case v.Stopped:
			v.add(r, "stream "+quote(s.name), behind("it changed in the source after the last round, so the writers were not stopped"))
		default:
			v.notes.Add(noteLater, quote(s.name))
		}
	}
	return nil
}

func (v *Verifier) count(r *Report) {
	for _, s := range v.streams {
		if s.inSource {
			r.Streams++
		} else if !s.later {
			v.notes.Add(noteOnlyTarget, quote(s.name))
		}
	}
}

// checkSelection returns an error if a selected stream or category is not in the source, or if nothing was compared.
// Otherwise, a mistyped name would pass the verification.
func (v *Verifier) checkSelection(r *Report) error {
	for _, name := range v.Select.Streams {
		if s := v.byName[name]; v.Select.Has(name) && (s == nil || !s.inSource) {
			return fmt.Errorf("%w: stream %q does not exist in the source", ErrNothing, name)
		}
	}

	prefix := v.Select.Category + "-"
	if v.Select.Category != "" && !slices.ContainsFunc(v.streams, func(s *stream) bool { return s.inSource && strings.HasPrefix(s.name, prefix) }) {
		return fmt.Errorf("%w: the source has no stream whose name starts with %q", ErrNothing, prefix)
	}

	if r.Streams+r.Groups == 0 {
		return fmt.Errorf("%w: the source has no streams, or all of them are excluded", ErrNothing)
	}
	return nil
}

// These constants say where on the progress bar each step of a comparison starts. A full bar is endOfRound.
const (
	startOfSource  = 0
	startOfTarget  = 2_000
	startOfStreams = 4_000
	startOfOrder   = 7_000
	endOfRound     = 10_000
)

func (v *Verifier) setProgress(p Progress) {
	v.progress = p
	if p.Total == nil {
		v.progress = Progress{new(atomic.Int64), new(atomic.Int64), new(atomic.Int64)}
	}
	v.progress.Total.Store(endOfRound)
}

// updateProgress updates the progress bar. It maps done out of total onto the current step's range, from start to end.
func (v *Verifier) updateProgress(start, end, done, total int64) {
	v.progress.Done.Store(start + (end-start)*min(done, total)/max(total, 1))
}
