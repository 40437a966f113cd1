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

// protection is an ACL or other metadata that a user set on a server-generated stream, and that we must copy.
type protection struct {
	Other

	// completed is true once we have set the metadata and the stream exists. Until then, the server can still overwrite
	// the metadata, which it does when it creates the stream.
	completed bool
}

// checkProtections checks that we can safely copy the metadata, such as ACLs, of server-generated streams. It rejects
// the copy if the target has different metadata of its own, or does not let us read it.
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
	// Forget the earlier "don't know" answers, so that we ask again. On some servers we can tell that a projection runs
	// only from its output, and there is no output until we have copied some events.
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
				_ = t.protect(during) // ignore errors; we retry after the copy, and report them then
			}
		})
	}
	return f()
}

// awaitProtections copies the ACLs of server-generated streams, waiting briefly for the target to create those streams.
// The wait is needed because the server resets a stream's ACL when it creates the stream.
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

	// Warn about each stream that the target has not created yet. Creating it will wipe out the ACL that we set.
	for _, o := range t.pendingProtections() {
		p.NoteEach("a projection makes its stream readable by everyone when it writes the first link; "+
			"rerun the command once these streams exist on the target, to restore their ACLs", o.Stream)
	}
	return nil
}

// projectionTimeout is how long we wait after a copy for the target to create its server-generated streams. Keep it
// short: applications may be paused until we finish, and some of those streams never appear.
const projectionTimeout = 2 * time.Second

func (t *ServerSink) pendingProtections() []*protection {
	all := slices.Collect(maps.Values(t.protections))
	return slices.DeleteFunc(all, func(o *protection) bool { return o.completed })
}

// protect copies the ACLs and other metadata of server-generated streams to the target. Call it repeatedly until those
// streams exist, because the server resets a stream's metadata when it creates the stream.
func (t *ServerSink) protect(ctx context.Context) error {
	list := t.pendingProtections()
	return EachIndex(ctx, len(list), func(ctx context.Context, i int) error {
		o, to := list[i], NoStream
		// First find out whether the stream exists. If not, our write below will not last, because the server resets
		// the metadata when it creates the stream.
		link, err := t.Last(ctx, o.Stream)
		if err == nil {
			err = t.readMetadata(ctx, o.Stream, &to)
		}
		if err == nil && (to.Metadata == nil || !SameRules(to.Metadata, []byte(o.Metadata))) {
			// Don't copy the source's "truncate before" event number. The target generates this stream itself, so its
			// events are numbered differently.
			metadata := streammeta.WithTruncateBefore([]byte(o.Metadata), RulesOf(to.Metadata).TruncateBefore)
			_, err = t.setMetadata(ctx, o.Stream, to.Version, metadata)
		}
		// We are done only if the stream already existed. Otherwise the server will reset the metadata on creating it.
		o.completed = err == nil && link.Event != nil
		if err != nil && !engine.IsConflict(err) {
			return fmt.Errorf("copy the metadata of %q: %w", o.Stream, err)
		}
		return nil
	})
}
