package followers

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// now returns a function that returns true at every n-th call.
func now(n int) func() bool {
	count := 0
	return func() bool { count++; return count%n == 0 }
}

// skipping loses every n-th event.
type skipping struct {
	receiver
	now func() bool
}

func (s *skipping) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	if e, err := s.receiver.Recv(ctx); err != nil || !s.now() {
		return e, err
	}
	return s.receiver.Recv(ctx)
}

// repeating delivers every n-th event twice.
type repeating struct {
	receiver
	now  func() bool
	last *eventstore.ResolvedEvent
}

func (s *repeating) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	if s.last != nil {
		e := *s.last
		s.last = nil
		return e, nil
	}
	e, err := s.receiver.Recv(ctx)
	if err == nil && s.now() {
		s.last = &e
	}
	return e, err
}

// hanging stops delivering events.
type hanging struct {
	receiver
	now func() bool
}

func (s *hanging) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	if s.now() {
		<-ctx.Done()
		return eventstore.ResolvedEvent{}, ctx.Err()
	}
	return s.receiver.Recv(ctx)
}

// garbling changes the data of every n-th event.
type garbling struct {
	receiver
	now func() bool
}

func (s *garbling) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	e, err := s.receiver.Recv(ctx)
	if err == nil && s.now() {
		e = e.Clone()
		e.Event.Data[0]++
	}
	return e, err
}

// belittling reports one missed event too few.
type belittling struct{ receiver }

func (s belittling) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	e, err := s.receiver.Recv(ctx)
	if gap := new(listener.GapError); errors.As(err, &gap) {
		gap.Dropped--
	}
	return e, err
}

// restless does not pause, but returns success.
type restless struct{}

func (restless) Pause(context.Context) (eventstore.Checkpoint, error) { return eventstore.Start, nil }
func (restless) Resume(context.Context) error                         { return nil }

// losing skips some events of a patch.
type losing struct{ patcher }

func (s losing) Patch(ctx context.Context, from, until eventstore.Checkpoint, h listener.Handler) (eventstore.Checkpoint, error) {
	skip := now(9)
	return s.patcher.Patch(ctx, from, until, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		if skip() {
			return nil
		}
		return h(ctx, e)
	})
}

// patchWithOther patches or replays with another listener, which does not stop the one that runs.
func patchWithOther(l *Life, _ patcher) patcher {
	cfg := l.config()
	if l.rules.Replayed {
		cfg.OnFailure = listener.RetryThenSkip(failureLimit)
	}
	lis, err := listener.New(l.Client, cfg, l.handle)
	if err != nil {
		l.problem("%v", err)
	}
	return lis
}

// ahead saves a checkpoint that is too high.
type ahead struct{ listener.Store }

func (s ahead) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if n, ok := at.Number(); ok {
		at = eventstore.After(n + 1)
	} else if p, ok := at.Position(); ok {
		// A few records of the log later.
		at = eventstore.AtPosition(eventstore.Position{Commit: p.Commit + 400, Prepare: p.Prepare + 400})
	}
	return s.Store.Save(ctx, name, at)
}

// effectsFirst commits the effects, and then the checkpoint in a second transaction.
type effectsFirst struct{ listener.TxStore[*bbolt.Tx] }

type boltDo = func(tx *bbolt.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error)

func (s effectsFirst) InTx(ctx context.Context, name string, do boltDo) error {
	var next eventstore.Checkpoint
	err := s.TxStore.InTx(ctx, name, func(tx *bbolt.Tx, at eventstore.Checkpoint) (_ eventstore.Checkpoint, err error) {
		next, err = do(tx, at)
		return at, err
	})
	if err != nil {
		return err
	}
	return s.Save(ctx, name, next)
}

// checkpointFirst commits the checkpoint, and then the effects in a second transaction.
type checkpointFirst struct{ listener.TxStore[*bbolt.Tx] }

func (s checkpointFirst) InTx(ctx context.Context, name string, do boltDo) error {
	rehearsed := errors.New("rehearsed")
	var at, next eventstore.Checkpoint
	err := s.TxStore.InTx(ctx, name, func(tx *bbolt.Tx, from eventstore.Checkpoint) (_ eventstore.Checkpoint, err error) {
		at = from
		if next, err = do(tx, at); err == nil {
			err = rehearsed
		}
		return next, err
	})
	if !errors.Is(err, rehearsed) {
		return err
	}
	if err := s.Save(ctx, name, next); err != nil {
		return err
	}
	return s.TxStore.InTx(ctx, name, func(tx *bbolt.Tx, now eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		_, err := do(tx, at)
		return now, err
	})
}

// unlocked reads the checkpoint before the transaction, so that another process can change it in between.
type unlocked struct{ listener.TxStore[*bbolt.Tx] }

func (s unlocked) InTx(ctx context.Context, name string, do boltDo) error {
	at, err := s.Load(ctx, name)
	if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
		return err
	}
	return s.TxStore.InTx(ctx, name, func(tx *bbolt.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) { return do(tx, at) })
}

// The checker must find mistakes in stores with transactions.
func TestABrokenTransactionIsCaught(t *testing.T) {
	for name, tt := range map[string]struct {
		kind     string
		wrappers func(listener.TxStore[*bbolt.Tx]) listener.TxStore[*bbolt.Tx]
	}{
		"effects are committed first":   {inOneBolt, func(s listener.TxStore[*bbolt.Tx]) listener.TxStore[*bbolt.Tx] { return effectsFirst{s} }},
		"checkpoint is committed first": {inOneBolt, func(s listener.TxStore[*bbolt.Tx]) listener.TxStore[*bbolt.Tx] { return checkpointFirst{s} }},
		"checkpoint is not locked":      {inBoltByTwo, func(s listener.TxStore[*bbolt.Tx]) listener.TxStore[*bbolt.Tx] { return unlocked{s} }},
	} {
		t.Run(name, func(t *testing.T) {
			requireCaught(t, tt.kind, "effect", func(k *Kind) {
				k.Prepare = func(r *Run) Follower {
					d := openBolt(r)
					d.wrappers = tt.wrappers
					return d.Follower(Rules{})
				}
			})
		})
	}
}

// unfenced has leases that do not check the owner when they save.
type unfenced struct {
	listener.Store
	listener.Leaser
}

func (s unfenced) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.Leaser.Acquire(ctx, name, owner, ttl)
	return unfencedLease{lease, s.Store}, err
}

type unfencedLease struct {
	listener.Lease
	store listener.Store
}

func (l unfencedLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return l.store.Save(ctx, name, at)
}

// everybodys gives the lease to every process.
type everybodys struct {
	listener.Store
	listener.Leaser
}

func (s everybodys) Acquire(ctx context.Context, _, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.Leaser.Acquire(ctx, owner, owner, ttl) // each owner gets a lease with another name
	return everybodysLease{lease, s.Store}, err
}

type everybodysLease struct {
	listener.Lease
	store listener.Store
}

func (l everybodysLease) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	return l.store.Load(ctx, name)
}

func (l everybodysLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return l.store.Save(ctx, name, at)
}

// requireCaught changes a kind so that it makes a mistake, and requires that the checker finds it.
func requireCaught(t *testing.T, kind string, want string, breaks func(k *Kind)) {
	t.Helper()
	for _, k := range Kinds() {
		if k.Name == kind {
			breaks(k)
			RequireCaught(t, k, want)
			return
		}
	}
	t.Fatalf("no kind is called %q", kind)
}

// The checker must find mistakes of subscriptions, fan-outs and listeners, with the same plans that the real ones
// pass.
func TestABrokenFollowerIsCaught(t *testing.T) {
	testenv.FullLaneOnly(t)
	errRetry := errors.New("retry on purpose")
	for name, tt := range map[string]struct {
		kind, want string
		wrappers   wrappers
	}{
		"subscription loses events": {"catch-up", "not handled|never handled", wrappers{
			subscription: func(s receiver) receiver { return &skipping{s, now(9)} },
		}},
		"live subscription loses events": {"live", "not handled|never handled", wrappers{
			subscription: func(s receiver) receiver { return &skipping{s, now(9)} },
		}},
		"subscription repeats events": {"catch-up", "again", wrappers{
			subscription: func(s receiver) receiver { return &repeating{receiver: s, now: now(9)} },
		}},
		"subscription hangs": {"catch-up", "did not reach the last event", wrappers{
			subscription: func(s receiver) receiver { return &hanging{s, now(9)} },
		}},
		"subscription changes events": {"catch-up", "no such event", wrappers{
			subscription: func(s receiver) receiver { return &garbling{s, now(9)} },
		}},
		"subscription reports CaughtUp twice":   {"catch-up", "CaughtUp twice", wrappers{notices: twice(subscription.NoticeCaughtUp)}},
		"subscription reports FellBehind twice": {"catch-up", "had not caught up", wrappers{notices: twice(subscription.NoticeFellBehind)}},
		"subscription reports CaughtUp too early": {"catch-up", "CaughtUp before", wrappers{
			notices: func(notified func(subscription.Notice)) func(subscription.Notice) {
				early := false
				return func(n subscription.Notice) {
					if n.Kind == subscription.NoticeCaughtUp && early {
						early = false
						return
					}
					notified(n)
					if n.Kind == subscription.NoticeFellBehind {
						early = true
						notified(subscription.Notice{Kind: subscription.NoticeCaughtUp})
					}
				}
			},
		}},
		"lease is not checked before a save": {leasedStreams, "after another process had got the lease", wrappers{
			store: func(s listener.Store) listener.Store { return unfenced{s, s.(listener.Leaser)} },
		}},
		"fan-out loses events": {"fan-out", "has not handled|did not reach the last event", wrappers{
			subscription: func(s receiver) receiver { return &skipping{s, now(9)} },
		}},
		"fan-out repeats events": {"fan-out", "again|did not reach the last event", wrappers{
			subscription: func(s receiver) receiver { return &repeating{receiver: s, now: now(9)} },
		}},
		"fan-out reports too few missed events": {"fan-out", "the notice says that", wrappers{
			subscription: func(s receiver) receiver { return belittling{s} },
		}},
		"listener does not pause": {"listener in memory", "while it was paused|saves", wrappers{
			pauses: func(pauser) pauser { return restless{} },
		}},
		"patch loses events": {"patched listener", "not handled|never handled", wrappers{
			patches: func(_ *Life, m patcher) patcher { return losing{m} },
		}},
		"patch does not stop the listener":  {"patched listener", "while the handler of", wrappers{patches: patchWithOther}},
		"replay does not stop the listener": {"listener that replays failures", "while the handler of", wrappers{patches: patchWithOther}},
		"replay loses events": {"listener that replays failures", "no replay has handled it", wrappers{
			handler: func(h listener.Handler) listener.Handler {
				return func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if e.Link != nil && e.Link.Stream == listener.SkippedStream("p0") {
						return nil
					}
					return h(ctx, e)
				}
			},
		}},
		"subscription to a truncated stream loses events": {"catch-up of a truncated stream", "not handled|never handled", wrappers{
			subscription: func(s receiver) receiver { return &skipping{s, now(9)} },
		}},
		"checkpoint is too high in a truncated stream": {"listener of a truncated stream", "never handled|did not reach the last event", wrappers{
			store: func(s listener.Store) listener.Store { return ahead{s} },
		}},
		"parallel listener ignores the keys": {"parallel listener", "has not handled", wrappers{
			config: func(cfg *listener.Config) {
				cfg.Key = func(e eventstore.ResolvedEvent) string { return e.Event.ID.String() }
			},
		}},
		"parallel listener calls too many handlers": {"parallel listener", "at once", wrappers{
			config: func(cfg *listener.Config) { cfg.Parallel = 7 },
		}},
		"batch is too large": {"batch listener", "events at once", wrappers{
			config: func(cfg *listener.Config) { cfg.SaveEvery = 2 * maxBatch },
		}},
		"listener skips events too early": {"listener that skips failures", "before it had failed often enough|has not handled|never handled", wrappers{
			config: func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenSkip(1) },
		}},
		"failures are not stored": {"listener that skips failures", "is not stored", wrappers{
			config: func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenPark(failureLimit, "elsewhere") },
		}},
		"listener loses events": {"listener in memory", "not handled|never handled", wrappers{
			handler: func(h listener.Handler) listener.Handler {
				skip := now(9)
				return func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if skip() {
						return nil
					}
					return h(ctx, e)
				}
			},
		}},
		"listener takes a failure for a success": {"listener in memory", "not handled|never handled", wrappers{
			handler: func(h listener.Handler) listener.Handler {
				return func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if err := h(ctx, e); !errors.Is(err, errInjected) {
						return err
					}
					return nil
				}
			},
		}},
		"listener repeats events": {"listener with files", "again", wrappers{
			handler: func(h listener.Handler) listener.Handler {
				again := now(9)
				return func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if err := h(ctx, e); err != nil || !again() {
						return err
					}
					return errRetry
				}
			},
		}},
		"checkpoint is too high": {"listener in memory", "never handled|did not reach the last event", wrappers{
			store: func(s listener.Store) listener.Store { return ahead{s} },
		}},
	} {
		t.Run(name, func(t *testing.T) {
			requireCaught(t, tt.kind, tt.want, func(k *Kind) { k.wrappers = tt.wrappers })
		})
	}
}

// Two processes handle the events in turn, and each event has one effect. This is not possible if they have a lease.
func TestMixedLeaseOwnersAreCaught(t *testing.T) {
	requireCaught(t, inBoltByTwo, "after another process had taken over", func(k *Kind) {
		k.Prepare = func(r *Run) Follower { return openBolt(r).Follower(Rules{Leased: true}) }
	})
}

// Each process has its own lease, and all save the same checkpoint.
func TestALeaseForEverybodyIsCaught(t *testing.T) {
	requireCaught(t, leasedStreams, "but the saved checkpoint is|the final checkpoint is", func(k *Kind) {
		k.Prepare = func(*Run) Follower {
			s := listener.MemoryStore()
			return listening(Rules{Shared: true}, func(l *Life) listener.Store {
				leaser := listener.StreamStore(l.Client, "checkpoints-").(listener.Leaser)
				return everybodys{s, leaser}
			}, nil, oneByOne)
		}
	})
}

func twice(kind subscription.Kind) func(notified func(subscription.Notice)) func(subscription.Notice) {
	return func(notified func(subscription.Notice)) func(subscription.Notice) {
		return func(n subscription.Notice) {
			notified(n)
			if n.Kind == kind {
				notified(n)
			}
		}
	}
}
