package eventsrc_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/typed"
)

// payments is a storage that can refuse appends, and a bank that notes the idempotency key of each charge.
type payments struct {
	eventsrc.Storage
	refuses, hangs atomic.Bool

	mu      sync.Mutex
	charged []string
}

func (p *payments) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if p.hangs.Load() {
		<-ctx.Done()
	}
	if p.refuses.Load() {
		return eventstore.WriteResult{}, eventstore.ErrAccessDenied
	}
	return p.Storage.Append(ctx, stream, expected, events)
}

func (p *payments) charge(_ context.Context, idempotencyKey string) (AccountEvent, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.charged = append(p.charged, idempotencyKey)
	return Deposited{int64(len(p.charged))}, nil
}

// replica returns the stream of a process that has just started.
func (p *payments) replica() *eventsrc.Stream[AccountEvent] {
	stream, _ := newAccounts(p, accountConfig{})
	return stream
}

func withPayments(t *testing.T, test func(*testing.T, *payments)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, &payments{Storage: eventsrc.Memory()}) })
}

func TestACallSeesTheOutcomeOfAnotherReplica(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		stale := p.replica()
		_, err := stale.Save(t.Context(), "7", stale.Insert(Deposited{1}).With(eventsrc.Once("earlier")))
		require.NoError(t, err)
		_, err = p.replica().Call(t.Context(), "7", "charge", p.charge)
		require.NoError(t, err)

		for id, sequence := range map[string]int64{"charge": 1, "earlier": 0} {
			result, err := stale.Call(t.Context(), "7", id, p.charge)
			require.NoError(t, err)
			require.True(t, result.Repeated)
			require.Equal(t, sequence, result.Sequence)
		}
		require.Len(t, p.charged, 1)
	})
}

// Other systems store the key, so it is a stored format.
func TestTheIdempotencyKeyOfACall(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		for _, call := range [][2]string{{"7", "charge"}, {"7c", "harge"}} {
			_, err := p.replica().Call(t.Context(), call[0], call[1], p.charge)
			require.NoError(t, err)
		}
		require.Equal(t, "35dacc22-4031-5cea-8573-ac79540fc773", p.charged[0])
		require.NotEqual(t, p.charged[0], p.charged[1])
	})
}

func TestAStopKeepsTheOutcomeOfACall(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		ctx, stop := context.WithCancel(t.Context())
		_, err := p.replica().Call(ctx, "7", "charge", func(ctx context.Context, key string) (AccountEvent, error) {
			stop()
			time.Sleep(time.Minute)
			return p.charge(ctx, key)
		})
		require.NoError(t, err)

		result, err := p.replica().Call(t.Context(), "7", "charge", p.charge)
		require.NoError(t, err)
		require.True(t, result.Repeated)
	})
}

func TestAStopLetsACallFinishButADeadlineHolds(t *testing.T) {
	for name, tt := range map[string]struct {
		takes, deadline time.Duration
		want            error
		ends            time.Duration
	}{
		"a quick call": {takes: 5 * time.Second, deadline: time.Hour, ends: 5 * time.Second},
		"a slow call":  {takes: time.Minute, deadline: time.Hour, want: context.Canceled, ends: 6 * time.Second},
		"a deadline":   {takes: time.Minute, deadline: 2 * time.Second, want: context.DeadlineExceeded, ends: 2 * time.Second},
	} {
		withPayments(t, func(t *testing.T, p *payments) {
			ctx, stop := context.WithTimeout(t.Context(), tt.deadline)
			time.AfterFunc(time.Second, stop)
			start := time.Now()

			_, err := p.replica().Call(ctx, "7", "charge", func(ctx context.Context, _ string) (AccountEvent, error) {
				return Deposited{1}, pause.For(ctx, tt.takes)
			})

			require.ErrorIs(t, err, tt.want, name)
			require.Equal(t, tt.ends, time.Since(start), name)
		})
	}
}

func TestAStopDuringAnOutageWaitsFiveSecondsForTheOutcome(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		p.hangs.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()

		_, err := p.replica().Call(ctx, "7", "charge", p.charge)

		require.ErrorContains(t, err, `the call "charge" was made`)
		require.Equal(t, 6*time.Second, time.Since(start))
	})
}

func TestAnOutcomeWaitsAnHourForEachRepeat(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		stream := p.replica()
		p.refuses.Store(true)
		for _, pause := range []time.Duration{59 * time.Minute, 59 * time.Minute, 61 * time.Minute} {
			_, err := stream.Call(t.Context(), "7", "charge", p.charge)
			require.ErrorIs(t, err, eventstore.ErrAccessDenied)
			require.Len(t, p.charged, 1)
			time.Sleep(pause)
		}

		p.refuses.Store(false)
		_, err := stream.Call(t.Context(), "7", "charge", p.charge)
		require.NoError(t, err)
		require.Equal(t, []string{p.charged[0], p.charged[0]}, p.charged)
	})
}

func TestTwoCallersStoreOneOutcome(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		var callers sync.WaitGroup
		for range 2 {
			callers.Go(func() {
				result, err := p.replica().Call(t.Context(), "7", "charge", func(ctx context.Context, key string) (AccountEvent, error) {
					time.Sleep(time.Second)
					return p.charge(ctx, key)
				})
				if assert.NoError(t, err) {
					assert.Zero(t, result.Sequence)
				}
			})
		}
		callers.Wait()
		require.Equal(t, []string{p.charged[0], p.charged[0]}, p.charged)
	})
}

func TestACallWithoutAnOutcomeStoresNothing(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		stream, down := p.replica(), errors.New("the bank is down")
		_, err := stream.Call(t.Context(), "7", "charge", func(context.Context, string) (AccountEvent, error) { return nil, down })
		require.ErrorIs(t, err, down)
		require.Panics(t, func() {
			_, _ = stream.Call(t.Context(), "7", "charge", func(context.Context, string) (AccountEvent, error) { panic("a bug") })
		})

		_, err = stream.Call(t.Context(), "7", "", p.charge)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		_, err = stream.Call(t.Context(), "7", "charge", p.charge, eventsrc.RequestID("another"))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.Empty(t, p.charged)

		result, err := stream.Call(t.Context(), "7", "charge", p.charge)
		require.NoError(t, err)
		require.Equal(t, eventsrc.Result{}, result)
	})
}

func TestAWaitingOutcomeUndoesNoErasure(t *testing.T) {
	type mailed struct {
		Customer string
		To       string `personal:"Customer"`
	}

	withPayments(t, func(t *testing.T, p *payments) {
		keys := typed.MemoryKeys()
		stream := eventsrc.NewStream(p, "mail", typed.NewRegistry[mailed](typed.JSON[mailed]("mailed")).Personal(keys))
		mails := eventsrc.NewView(stream, eventsrc.ViewConfig[mailed, string]{
			Evolve: func(_ string, e typed.Event[mailed]) string { return e.Value.To },
		})
		_, err := stream.Save(t.Context(), "7", stream.Insert(mailed{"7", "ann@example.com"}))
		require.NoError(t, err)
		remind := func(ctx context.Context, _ string) (mailed, error) {
			last, err := mails.Get(ctx, "7")
			return mailed{"7", last.Value}, err
		}

		p.refuses.Store(true)
		_, err = stream.Call(t.Context(), "7", "remind", remind)
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		p.refuses.Store(false)
		require.NoError(t, keys.Erase(t.Context(), "7"))

		_, err = stream.Call(t.Context(), "7", "remind", remind)
		require.ErrorIs(t, err, typed.ErrErased)
		_, err = stream.Call(t.Context(), "7", "remind", remind)
		require.NoError(t, err)
		last, err := mails.Get(t.Context(), "7")
		require.NoError(t, err)
		require.Empty(t, last.Value)
	})
}
