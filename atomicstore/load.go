package atomicstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/typed"
)

// scopeModel implements engine.Model, through which engine.Loader builds and caches the states of scopes.
type scopeModel struct{ *scopes }

func (m scopeModel) Stream(scope string) string       { return m.stream(scope) }
func (m scopeModel) Empty(string) *scopeState         { return newScopeState(engine.Watermark{Last: -1}, nil) }
func (m scopeModel) Copy(p *scopeState) *scopeState   { return p.copy() }
func (m scopeModel) IsSnapshotDue(p *scopeState) bool { return m.isSnapshotDue(p) }
func (m scopeModel) Invalidate(scope string)          { m.loader.Cache.Invalidate(scope, (*scopeState).copy) }

func (m scopeModel) Include(p *scopeState, e *eventstore.Event, _ time.Time) {
	p.Include(e)
	p.isDeleted = false
}

func (m scopeModel) Apply(p *scopeState, _ string, e typed.Event[any], from engine.Origin) error {
	return m.apply(&p.folded, e, from)
}

// Loaded saves no snapshot, because only a request does.
func (m scopeModel) Loaded(_ context.Context, _ string, p *scopeState) *scopeState { return p }

func (m scopeModel) SaveHalfway(ctx context.Context, scope string, p *scopeState) {
	m.saveSnapshot(ctx, scope, p)
}

func (m scopeModel) Snapshots(ctx context.Context, scope string) engine.SnapshotSearch[*scopeState] {
	if m.snapshots == "" {
		return engine.SnapshotSearch[*scopeState]{}
	}

	found, failed := m.loadSnapshot(ctx, scope)
	if failed != nil && ctx.Err() == nil {
		m.logger().WarnContext(ctx, "cannot read a snapshot", slog.String("stream", m.snapshotStream(scope)), slog.Any("err", failed))
	}

	states := func(until int64, purpose engine.Purpose) iter.Seq2[*scopeState, error] {
		return func(yield func(*scopeState, error) bool) {
			if failed != nil || m.mayUse(&found, until, purpose) {
				yield(found.state, failed)
			}
		}
	}
	end := func(err error) {
		// Remove a snapshot with personal data once the state was built without it, or the stream is gone for good.
		isUnneeded := err == nil || errors.Is(err, eventstore.ErrStreamDeleted)
		if found.IsPersonal && isUnneeded {
			m.removeSnapshots(ctx, scope)
		}
	}
	return engine.SnapshotSearch[*scopeState]{States: states, End: end}
}

// mayUse reports whether a load up to the event until may begin with a snapshot.
func (s *scopes) mayUse(found *foundSnapshot, until int64, purpose engine.Purpose) bool {
	if found.state == nil || found.state.Last > until {
		return false
	}

	verdict := engine.Judge(found.Candidate, purpose)
	prefersRemainingEvents := verdict == engine.LastResort && s.cfg.AllowTruncated // because those are exact
	return verdict != engine.Refused && !prefersRemainingEvents
}

// firstKey is the metadata key with which we mark the first event of a stream that we recreate after a delete. Without
// the mark, a reader could not tell this fresh start from a truncated stream, which has lost events that it needs.
const firstKey = "atomicStoreFirst"

// AfterDeletion finds out why a stream's first events are missing. If the whole stream was deleted, it returns the
// empty state from which the stream starts over. If the stream was only truncated, it returns ErrTruncated.
func (m scopeModel) AfterDeletion(ctx context.Context, scope string, _ error) (*scopeState, error) {
	stream := m.stream(scope)
	page, failed := history.ReadPage(ctx, m.server.Client, stream, eventstore.End, 1, m.server.Calls, eventstore.Backward())
	p := newScopeState(engine.Watermark{Last: page.Last}, nil)
	p.isDeleted = errors.Is(failed, eventstore.ErrStreamNotFound)
	if p.isDeleted {
		return p, nil
	}

	page, err := m.server.ReadPage(ctx, stream, 0, 1)
	if err != nil {
		return nil, err
	}
	// A stream without events was either deleted or truncated. The backward read above was meant to tell which, so if
	// it failed, return its error rather than guess.
	if failed != nil && len(page.Events) == 0 {
		return nil, failed
	}

	isFirst := false
	p.Last = page.Last
	if len(page.Events) > 0 {
		p.Last = page.Events[0].Original().Number - 1
		// Check whether the oldest remaining event is marked as the start of a recreated stream. Ignore a decoding
		// error, because it means that another program wrote the metadata, so the event has no such mark.
		_, _ = typed.Metadata(page.Events[0], firstKey, &isFirst)
	}
	if !isFirst {
		return nil, fmt.Errorf("%w: set Config.AllowTruncated if validations do not need them", engine.Truncated(stream, p.Last+1))
	}
	p.saved.Store(p.Last)
	return p, nil
}
