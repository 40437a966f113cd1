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

// protections returns the ACLs and other metadata that users have set on server-generated streams. The target rebuilds
// those streams by itself, but without that metadata, so we have to copy it.
func (p *Plan) protections() []Other {
	return slices.DeleteFunc(p.Others.Sorted(), func(o Other) bool {
		return scope.KindOf(o.Stream).Treatment != scope.Projected || !p.Select.HasGroupsOf(o.Stream)
	})
}

// protection is metadata, such as an ACL, that a user set on a projection's output stream. The target needs it too.
type protection struct {
	Other

	// completed is true once we have set the metadata after the server created the stream, so it will not be
	// overwritten.
	completed bool
}

// checkProtections fails the run if we must copy user-set metadata to a projection's stream, but that stream has
// conflicting or unreadable metadata on the target.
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
			failed[i] = err
			return nil
		}
		if err != nil {
			return err
		}

		if !to.Copied && to.Metadata != nil && !SameRules(to.Metadata, []byte(projectedMetadata)) &&
			!SameRules(to.Metadata, []byte(changed[i].Metadata)) {
			failed[i] = errors.New("the copy would overwrite different metadata on the target; set the same metadata on both sides")
		}
		return nil
	})

	for i, reason := range failed {
		if reason != nil {
			delete(t.protections, changed[i].Stream)
			p.reject(fmt.Errorf("copy the metadata of %q: %w", changed[i].Stream, reason))
		}
	}
	return err
}

// checkProjections warns about built-in projections that run in the source but not on the target. We do not copy their
// output, so the target would be left without it.
func (t *ServerSink) checkProjections(ctx context.Context, p *Plan, isLast bool) {
	// Some servers reveal that a projection runs only through its output, and an empty target produces none. By the
	// last check the events are copied, so drop the inconclusive answers from the cache and ask again.
	if isLast {
		maps.DeleteFunc(t.Projections, func(_ string, state ProjectionState) bool { return state == PerhapsRunning })
	}

	for _, definition := range systemProjections {
		if p.InUse || !p.Others.projection(definition).Enabled {
			continue
		}
		name := strings.TrimPrefix(definition, scope.ProjectionPrefix)
		state := t.RunsProjection(ctx, p, definition)
		switch state {
		case Stopped:
			p.NoteEach("these system projections run only in the source; "+
				"enable them on the target if your applications read streams such as $ce-", name)
		case PerhapsRunning:
			if isLast {
				p.NoteEach("the target does not report whether these system projections are running; "+
					"check that they are if your applications read streams such as $ce-", name)
			}
		case Running:
		}
	}
}

// protectInterval is how often we check and repair the ACLs of streams that the target server generates. The server
// overwrites such a stream's ACL when it creates the stream.
const protectInterval = 250 * time.Millisecond

func (t *ServerSink) protecting(ctx context.Context, f func() error) error {
	if err := t.protect(ctx); err != nil {
		return err
	}

	during, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	// When the server creates one of its built-in index streams, it replaces the user's ACL with a public default. That
	// can happen at any time, so keep restoring the user's ACLs in the background.
	if len(t.protections) > 0 {
		running.Go(func() {
			for pause.For(during, protectInterval) == nil {
				_ = t.protect(during) // a lasting error is reported by awaitProtections, which retries after the copy
			}
		})
	}
	return f()
}

// awaitProtections waits briefly for the target server's projections to create their output streams, and sets the
// users' ACLs on those streams. An ACL that is set any earlier is overwritten when the stream is created.
func (t *ServerSink) awaitProtections(ctx context.Context, p *Plan, since time.Time) error {
	mayBeCreated := func(o *protection) bool {
		return t.RunsProjection(ctx, p, scope.ProjectionPrefix+index.ProjectionOf(o.Stream)) != Stopped
	}
	for {
		if err := t.protect(ctx); err != nil {
			return err
		}
		if !slices.ContainsFunc(t.pendingProtections(), mayBeCreated) || time.Since(since) > projectionTimeout {
			break
		}
		if err := pause.For(ctx, protectInterval); err != nil {
			return err
		}
	}

	// These streams do not exist yet. A projection will overwrite their ACLs when it creates them, so warn the user.
	for _, o := range t.pendingProtections() {
		p.NoteEach("a projection makes its stream readable by everyone when it writes the first link; "+
			"rerun the command once these streams exist on the target, to restore their ACLs", o.Stream)
	}
	return nil
}

// projectionTimeout limits how long we wait, after copying, for the target server to create the streams whose ACLs we
// must restore. It is short because applications may be paused meanwhile, and some streams may never appear.
const projectionTimeout = 2 * time.Second

func (t *ServerSink) pendingProtections() (list []*protection) {
	for _, o := range t.protections {
		if !o.completed {
			list = append(list, o)
		}
	}
	return list
}

// protect copies user-set metadata, such as ACLs, to the output streams of the target's projections. A projection
// overwrites the metadata when it creates its stream, so call protect repeatedly until the streams exist.
func (t *ServerSink) protect(ctx context.Context) error {
	list := t.pendingProtections()
	return EachIndex(ctx, len(list), func(ctx context.Context, i int) error {
		o, to := list[i], NoStream
		// Check whether the stream exists before we write its metadata. If it does not exist yet, the server will
		// overwrite our metadata when it creates the stream, and we will have to write it again.
		link, err := t.Last(ctx, o.Stream)
		if err == nil {
			err = t.readMetadata(ctx, o.Stream, &to)
		}
		if err == nil && (to.Metadata == nil || !SameRules(to.Metadata, []byte(o.Metadata))) {
			// The target generates this stream itself, with different event numbers, so keep its own "truncate before"
			// value.
			metadata := streammeta.WithTruncateBefore([]byte(o.Metadata), RulesOf(to.Metadata).TruncateBefore)
			_, err = t.setMetadata(ctx, o.Stream, to.Version, metadata)
		}
		o.completed = err == nil && link.Event != nil // once the stream has an event, the server leaves its metadata alone
		if err != nil && !engine.IsConflict(err) {
			return fmt.Errorf("copy the metadata of %q: %w", o.Stream, err)
		}
		return nil
	})
}
