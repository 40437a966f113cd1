package atomicstore

import (
	"context"
	"fmt"
	"reflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/typed"
)

// FoldedConfig is the configuration of a FoldedStore. Fold is required.
type FoldedConfig[E, S any] struct {
	Config[E]
	// Fold returns the state after an event. It begins with the zero value of S. It must not change the state that it
	// gets, because validations and results may still use it.
	Fold func(state S, e typed.Event[E]) S
	// Snapshots is the category of the streams with stored states. The snapshot of the scope "12" is in the stream
	// <Snapshots>-12, as JSON. A new process reads it, and only the events after it. When you change Fold, choose another
	// category, so that the old states are not used any more. A state is not stored if it was computed from personal data, or
	// if JSON does not give it back exactly. In the second case, the logger of the client gets a warning.
	// Default: no snapshots.
	Snapshots string
	// SnapshotEvery is how many events are stored between two snapshots. The request that stores the last of them also
	// stores the snapshot before it returns, or gives up after Timeout. Default: 100.
	SnapshotEvery int
}

// FoldedStore is a Store for scopes with many events. It keeps a state that is computed from the events of a scope, and
// not the events themselves. Its methods are safe for concurrent use.
type FoldedStore[E, S any] struct{ scopes *scopes[E, S] }

// FoldedResult is the result of a request that was accepted.
type FoldedResult[E, S any] struct {
	State    S                // after the events of the request
	Stored   []typed.Event[E] // the events of the request
	Repeated bool             // an earlier request with the same RequestID has stored them, and this one has stored nothing
}

// foldedWeight is how many events a folded scope counts as in Config.CacheSize.
const foldedWeight = 50

// NewFolded returns a store whose validations get a state. It does not connect to the server, and starts no goroutine.
func NewFolded[E, S any](client *eventstore.Client, cfg FoldedConfig[E, S]) (*FoldedStore[E, S], error) {
	if cfg.SnapshotEvery == 0 {
		cfg.SnapshotEvery = 100
	}
	e, err := newScopes(client, cfg.Config, engine.RequestWindow, cfg.Fold, func(S) int { return foldedWeight })
	switch {
	case err != nil:
		return nil, err
	case cfg.Fold == nil:
		return nil, cfg.invalid("Fold is nil")
	case cfg.SnapshotEvery < 0:
		return nil, cfg.invalid("SnapshotEvery must not be negative, got %d", cfg.SnapshotEvery)
	case cfg.Snapshots == cfg.Category:
		return nil, cfg.invalid("Snapshots must differ from Category, got %q for both", cfg.Category)
	}
	if cfg.Snapshots != "" {
		if err := checkCategory(cfg.Snapshots); err != nil {
			return nil, fmt.Errorf("atomic store %q: Snapshots: %w", cfg.Category, err)
		}
		if err := jsonshape.Check(reflect.TypeFor[S]()); err != nil {
			return nil, cfg.invalid("Snapshots cannot store the state: %v", err)
		}
		e.snapshots, e.snapshotEvery = cfg.Snapshots, int64(cfg.SnapshotEvery)
		e.version, e.isPersonal = versionOf[S](cfg.Events), cfg.Events.IsPersonal()
	}
	return &FoldedStore[E, S]{e}, nil
}

// StoreIfValid is Store.StoreIfValid with a validation that gets the state of the scope. validate must not change the
// state. A repeated RequestID is recognized if at most 1,000 events were stored in the scope since then.
func (s *FoldedStore[E, S]) StoreIfValid(
	ctx context.Context, scope string, event E, validate func(ctx context.Context, state S) error, opts ...Option,
) (FoldedResult[E, S], error) {
	return s.StoreAllIfValid(ctx, scope, []E{event}, validate, opts...)
}

// StoreAllIfValid is StoreIfValid for several events. They are stored together or not at all.
func (s *FoldedStore[E, S]) StoreAllIfValid(
	ctx context.Context, scope string, events []E, validate func(ctx context.Context, state S) error, opts ...Option,
) (FoldedResult[E, S], error) {
	r, err := s.scopes.store(ctx, scope, events, validate, opts)
	if err != nil {
		return FoldedResult[E, S]{}, err
	}
	if r.earlier != nil {
		if err := r.untilClosed(ctx, r.readEarlier); err != nil {
			return FoldedResult[E, S]{}, engine.NoResult(r.stream(r.scope), err)
		}
	}
	return FoldedResult[E, S]{State: r.after.state, Stored: r.stored, Repeated: r.earlier != nil}, nil
}

// readEarlier reads the result of a request that was accepted before.
func (r *request[E, S]) readEarlier(ctx context.Context) (err error) {
	r.stored = nil
	_, err = r.engine.Streams.Read(ctx, r.stream(r.scope), engine.Mark{Last: r.earlier.First - 1}, engine.Span{Until: r.earlier.Last},
		func(events []eventstore.ResolvedEvent) error {
			for e, err := range typed.EventsOfPage(r.cfg.Events.WithContext(ctx), events) {
				if err != nil {
					return err
				}
				r.stored = append(r.stored, e)
			}
			return nil
		})
	if err == nil && r.after.Last != r.earlier.Last {
		r.after, err = r.upTo(ctx, r.scope, r.after.trail.UpTo(r.earlier.Last), r.earlier.Last)
	}
	return err
}

// State returns the state of a scope after its last event. It does not wait for requests that are being validated.
func (s *FoldedStore[E, S]) State(ctx context.Context, scope string) (S, error) {
	return s.scopes.read(ctx, scope)
}

// Scopes returns the scopes that are in memory, in alphabetical order.
func (s *FoldedStore[E, S]) Scopes() []string { return s.scopes.names() }

// Close is Store.Close.
func (s *FoldedStore[E, S]) Close() error {
	s.scopes.close()
	return nil
}
