package typed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// None of these tests is parallel, because the event of an erasure clears all caches of the process.

type findCounter struct {
	typed.Keys
	finds atomic.Int64
}

func (k *findCounter) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	k.finds.Add(1)
	return k.Keys.Find(ctx, person)
}

// payments is a service that has cached Ann's key for an hour, and a tool that erases without a cache and a wait.
type payments struct {
	t             *testing.T
	client        *eventstore.Client
	keys          *findCounter
	service, tool *typed.Registry[any]
	paid          eventstore.ResolvedEvent // the first event of payment-7, which has Ann's name
}

func withPayments(t *testing.T, test func(t *testing.T, p *payments)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &payments{t: t, keys: &findCounter{Keys: typed.MemoryKeys()}}
		p.client = eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		p.service = paymentEvents.Personal(typed.CachedKeys(p.keys, time.Hour))
		p.tool = paymentEvents.Personal(p.keys.Keys)
		p.pay("payment-7")

		var err error
		p.paid, err = p.client.LastEvent(t.Context(), "payment-7")
		require.NoError(t, err)
		require.Equal(t, "Ann", p.name(t.Context()))
		test(t, p)
	})
}

func (p *payments) pay(stream string) {
	_, err := p.client.Append(p.t.Context(), stream, eventstore.Any, p.tool.Encode(namedPayment{Customer: "7", Name: "Ann"}))
	require.NoError(p.t, err)
}

func (p *payments) erase(person, stream string) {
	require.NoError(p.t, p.tool.Erase(p.t.Context(), person, p.client, stream, payerForgotten{person}))
}

// name returns the name that the service reads with a context.
func (p *payments) name(ctx context.Context) string {
	e, err := p.service.WithContext(ctx).Decode(p.paid)
	if err != nil {
		return err.Error()
	}
	return e.Value.(namedPayment).Name
}

// background calls run until the end of the test, and returns once it is idle.
func (p *payments) background(run func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() { _ = run(p.t.Context()) })
	p.t.Cleanup(running.Wait)
	time.Sleep(time.Second)
}

func ignoreEvent(context.Context, eventstore.ResolvedEvent) error { return nil }

func TestEachReaderOfAnErasureClearsTheCachedKeys(t *testing.T) {
	const stream = "erasure-7"
	listen := func(p *payments, l *listener.Listener, err error) {
		require.NoError(p.t, err)
		p.background(l.Run)
	}

	// Each function starts a reader that decodes nothing, or returns a function that reads once.
	for name, start := range map[string]func(p *payments) (read func()){
		"listener": func(p *payments) func() {
			l, err := listener.New(p.client, listener.Config{Stream: stream}, ignoreEvent)
			listen(p, l, err)
			return nil
		},
		"parallel listener": func(p *payments) func() {
			l, err := listener.New(p.client, listener.Config{Stream: stream, Parallel: 4}, ignoreEvent)
			listen(p, l, err)
			return nil
		},
		"batch listener": func(p *payments) func() {
			l, err := listener.NewBatch(p.client, listener.Config{Stream: stream},
				func(context.Context, []eventstore.ResolvedEvent) error { return nil })
			listen(p, l, err)
			return nil
		},
		"fan-out": func(p *payments) func() {
			f, err := listener.NewFanout(p.client, listener.FanoutConfig{Stream: stream})
			require.NoError(p.t, err)
			p.background(f.Run)
			return nil
		},
		"subscription": func(p *payments) func() {
			return func() {
				sub, err := subscription.Open(p.t.Context(), p.client, subscription.Config{Stream: stream})
				require.NoError(p.t, err)
				defer func() { _ = sub.Close() }()
				_, err = sub.Recv(p.t.Context())
				require.NoError(p.t, err)
			}
		},
		"worker": func(p *payments) func() {
			return func() {
				_, err := p.join(stream).Recv(p.t.Context())
				require.NoError(p.t, err)
			}
		},
		"Events of a registry without the type": func(p *payments) func() {
			return func() {
				for _, err := range typed.Events(tickEvents.Skip(nil), p.client.ReadStream(p.t.Context(), stream, eventstore.Start)) {
					require.NoError(p.t, err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				read := start(p)
				require.Equal(t, "Ann", p.name(t.Context()))

				p.erase("7", stream)
				if read != nil {
					require.Equal(t, "Ann", p.name(t.Context()), "the key is cached until the event is read")
					read()
				}

				time.Sleep(time.Second)
				require.Empty(t, p.name(t.Context()))
			})
		})
	}
}

func (p *payments) join(stream string) *persistent.Subscription {
	sub, err := persistent.CreateAndJoin(p.t.Context(), p.client, persistent.Config{Stream: stream, Group: "g"}, persistent.DefaultSettings())
	require.NoError(p.t, err)
	p.t.Cleanup(func() { _ = sub.Close() })
	return sub
}

func TestAHandlerThatNeverGetsTheErasureTrustsNoCachedKey(t *testing.T) {
	type handler = func(context.Context, eventstore.ResolvedEvent) error
	newListener := func(p *payments, cfg listener.Config, h handler) *listener.Listener {
		cfg.Name = "names"
		cfg.Stream = "payment-7"
		cfg.Store = listener.MemoryStore()
		l, err := listener.New(p.client, cfg, h)
		require.NoError(p.t, err)
		return l
	}

	// Each function calls erase, and then has h called for the payment.
	for name, run := range map[string]func(p *payments, erase func(), h handler){
		"a listener that starts": func(p *payments, erase func(), h handler) {
			erase()
			p.background(newListener(p, listener.Config{}, h).Run)
		},
		"a worker": func(p *payments, erase func(), h handler) {
			sub := p.join("payment-8")
			p.background(func(ctx context.Context) error { return sub.RunEvents(ctx, 2, h) })
			erase()
			p.pay("payment-8")
		},
		"a patch": func(p *payments, erase func(), h handler) {
			l := newListener(p, listener.Config{}, ignoreEvent)
			p.background(l.Run)
			erase()
			_, err := l.RunPatch(p.t.Context(), listener.PatchConfig{}, h)
			require.NoError(p.t, err)
		},
		"a replay": func(p *payments, erase func(), h handler) {
			var isFixed atomic.Bool
			cfg := listener.Config{OnFailure: listener.RetryThenSkip(1)}
			l := newListener(p, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				if !isFixed.Load() {
					return errors.New("a bug")
				}
				return h(ctx, e)
			})
			p.background(l.Run)

			erase()
			isFixed.Store(true)
			_, err := l.ReplayFailed(p.t.Context())
			require.NoError(p.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				var row atomic.Value
				erase := func() {
					require.Equal(t, "Ann", p.name(t.Context()))
					p.erase("7", "erasure-7")
				}

				run(p, erase, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
					row.Store("name: " + p.name(ctx))
					return nil
				})

				time.Sleep(time.Second)
				require.Equal(t, "name: ", row.Load())
			})
		})
	}
}

func TestAWorkerReadsAKeyOnceForEachMessage(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		p.pay("payment-7")
		p.keys.finds.Store(0)

		sub := p.join("payment-7")
		p.background(func(ctx context.Context) error {
			return sub.RunEvents(ctx, 1, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
				for range 10 {
					p.name(ctx)
				}
				return nil
			})
		})

		require.Equal(t, "Ann", p.name(t.Context()))
		require.EqualValues(t, 2, p.keys.finds.Load(), "and the rest of the process keeps its cache")
	})
}

func TestOldErasuresCostARebuildOneReadOfAKey(t *testing.T) {
	for name, rebuild := range map[string]func(p *payments){
		"listener": func(p *payments) {
			l, err := listener.New(p.client, listener.Config{Stream: "payment-7"},
				typed.Handler(p.service, func(context.Context, typed.Event[any]) error { return nil }))
			require.NoError(p.t, err)
			p.background(l.Run)
		},
		"pages": func(p *payments) {
			page, err := p.client.ReadPage(p.t.Context(), "payment-7", eventstore.Start, 100)
			require.NoError(p.t, err)
			for range 3 {
				for _, err := range typed.EventsOfPage(p.service, page.Events) {
					require.NoError(p.t, err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				for i := range 8 {
					p.erase(fmt.Sprint("other", i), "payment-7")
					p.pay("payment-7")
				}
				p.keys.finds.Store(0)

				rebuild(p)

				require.EqualValues(t, 1, p.keys.finds.Load())
			})
		})
	}
}

func TestAnErasureClearsTheCachesWhateverItsTime(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		p.erase("7", "erasure-7")
		e, err := p.client.LastEvent(t.Context(), "erasure-7")
		require.NoError(t, err)
		e.Event.Created = e.Event.Created.AddDate(-1, 0, 0)

		_, err = p.service.Decode(e)

		require.NoError(t, err)
		require.Empty(t, p.name(t.Context()))
	})
}
