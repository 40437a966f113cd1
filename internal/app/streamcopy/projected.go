package streamcopy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// protections returns the metadata that users have set on the selected streams of system projections, such as the access
// list of $ce-salary. They have no $tb, because the links get other numbers.
func (p *Plan) protections() []Other {
	return slices.DeleteFunc(p.Others.Sorted(), func(o Other) bool {
		return scope.KindOf(o.Stream).Fate != scope.Projected || !p.Select.HasGroupsOf(o.Stream)
	})
}

// protection is such metadata on their way to the sink.
type protection struct {
	Other

	settled bool // the sink has them, and its projection has created the stream
}

// checkProtections finds the streams of projections whose metadata the sink cannot take.
func (t *ServerSink) checkProtections(ctx context.Context, p *Plan) error {
	before := t.protections
	t.protections = make(map[string]*protection)
	var changed []*protection
	for _, o := range p.protections() {
		t.protections[o.Stream] = before[o.Stream]
		if before[o.Stream] == nil || before[o.Stream].Other != o {
			t.protections[o.Stream] = &protection{Other: o}
			changed = append(changed, t.protections[o.Stream])
		}
	}
	failed := make([]error, len(changed))
	err := EachIndex(ctx, len(changed), func(ctx context.Context, i int) error {
		to := NoStream
		err := t.readMetadata(ctx, changed[i].Stream, &to)
		if errors.Is(err, eventstore.ErrAccessDenied) {
			failed[i], err = err, nil
		} else if err == nil && !to.Copied && to.Metadata != nil && !SameRules(to.Metadata, []byte(projectedMetadata)) &&
			!SameRules(to.Metadata, []byte(changed[i].Metadata)) {
			failed[i] = errors.New("the copy would overwrite different metadata on the target; set the same metadata on both sides")
		}
		return err
	})
	for i, reason := range failed {
		if reason != nil {
			delete(t.protections, changed[i].Stream)
			p.refuse(fmt.Errorf("copy the metadata of %q: %w", changed[i].Stream, reason))
		}
	}
	return err
}

// checkProjections names the system projections of the source whose streams the sink will not rebuild.
// An empty server may not show which ones it runs, so a run that writes asks again at its end.
func (t *ServerSink) checkProjections(ctx context.Context, p *Plan, final bool) {
	if final {
		maps.DeleteFunc(t.Projections, func(_ string, state ProjectionState) bool { return state == PerhapsRunning })
	}
	for _, definition := range systemProjections {
		if p.InUse || !p.Others.projection(definition).Enabled {
			continue
		}
		switch name := strings.TrimPrefix(definition, scope.ProjectionPrefix); t.RunsProjection(ctx, p, definition) {
		case Stopped:
			p.NoteEach("these system projections run only in the source; "+
				"enable them on the target if your applications read streams such as $ce-", name)
		case PerhapsRunning:
			if final {
				p.NoteEach("the target does not report whether these system projections are running; "+
					"check that they are if your applications read streams such as $ce-", name)
			}
		case Running:
		}
	}
}

// protectEvery is how often the sink restores such metadata while it writes.
const protectEvery = 250 * time.Millisecond

// protecting calls f. A projection replaces the metadata of a stream when it writes the first link, and lets everybody
// read it. So protecting writes the metadata before f, and again and again until the stream exists.
func (t *ServerSink) protecting(ctx context.Context, f func() error) error {
	if err := t.protect(ctx); err != nil {
		return err
	}
	during, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	if len(t.protections) > 0 {
		running.Go(func() {
			for pause.For(during, protectEvery) == nil {
				_ = t.protect(during) // the call at the end of the run reports an error that lasts
			}
		})
	}
	return f()
}

// settleProtections waits for the projections of the sink to create the protected streams, and names those that they have not.
func (t *ServerSink) settleProtections(ctx context.Context, p *Plan, since time.Time) error {
	waits := func(o *protection) bool {
		return t.RunsProjection(ctx, p, scope.ProjectionPrefix+index.ProjectionOf(o.Stream)) != Stopped
	}
	for {
		if err := t.protect(ctx); err != nil {
			return err
		}
		if !slices.ContainsFunc(t.unsettled(), waits) || time.Since(since) > settlePatience {
			break
		}
		if err := pause.For(ctx, protectEvery); err != nil {
			return err
		}
	}
	for _, o := range t.unsettled() {
		p.NoteEach("a projection makes its stream readable by everyone when it writes the first link; "+
			"rerun the command once these streams exist on the target, to restore their ACLs", o.Stream)
	}
	return nil
}

// settlePatience is short, because the writers are stopped, and a stream may never get a link.
const settlePatience = 2 * time.Second

func (t *ServerSink) unsettled() (list []*protection) {
	for _, o := range t.protections {
		if !o.settled {
			list = append(list, o)
		}
	}
	return list
}

func (t *ServerSink) protect(ctx context.Context) error {
	list := t.unsettled()
	return EachIndex(ctx, len(list), func(ctx context.Context, i int) error {
		o, to := list[i], NoStream
		link, err := t.Last(ctx, o.Stream) // the projection writes its metadata before the first link
		if err == nil {
			err = t.readMetadata(ctx, o.Stream, &to)
		}
		if err == nil && (to.Metadata == nil || !SameRules(to.Metadata, []byte(o.Metadata))) {
			_, err = t.setMetadata(ctx, o.Stream, to.Version, streammeta.WithTruncateBefore([]byte(o.Metadata), RulesOf(to.Metadata).TruncateBefore))
		}
		o.settled = err == nil && link.Event != nil
		if err != nil && !engine.IsConflict(err) {
			return fmt.Errorf("copy the metadata of %q: %w", o.Stream, err)
		}
		return nil
	})
}
