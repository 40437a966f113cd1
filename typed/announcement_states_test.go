package typed_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

func keepName(name string, e typed.Event[any]) string {
	if paid, isPayment := e.Value.(namedPayment); isPayment {
		return paid.Name
	}
	return name
}

func (p *payments) view(evolve func(string, typed.Event[any]) string) *eventsrc.View[any, string] {
	return eventsrc.NewView(eventsrc.NewStream(eventsrc.On(p.client), "payment", p.service), eventsrc.ViewConfig[any, string]{Evolve: evolve})
}

type nameReader = func(context.Context) (string, error)

// stateReaders has the ways to get the name in payment-7 from a state that stays cached.
var stateReaders = map[string]func(p *payments) nameReader{
	"Get": func(p *payments) nameReader {
		view := p.view(keepName)
		return func(ctx context.Context) (string, error) {
			s, err := view.Get(ctx, "7")
			return s.Value, err
		}
	},
	"AtLeast": func(p *payments) nameReader {
		view := p.view(keepName)
		return func(ctx context.Context) (string, error) {
			s, err := view.Get(ctx, "7", eventsrc.AtLeast(0))
			return s.Value, err
		}
	},
	"Update": func(p *payments) nameReader {
		view := p.view(keepName)
		return func(ctx context.Context) (name string, err error) {
			_, err = view.Update(ctx, "7", func(present string) ([]any, error) {
				name = present
				return []any{payerForgotten{"nobody"}}, nil
			})
			return name, err
		}
	},
	"atomicstore": func(p *payments) nameReader {
		store, err := atomicstore.NewFolded(p.client, atomicstore.FoldedConfig[any, string]{
			Config: atomicstore.Config[any]{Category: "payment", Events: p.service},
			Fold:   keepName,
		})
		require.NoError(p.t, err)
		p.t.Cleanup(func() { _ = store.Close() })
		return func(ctx context.Context) (string, error) { return store.State(ctx, "7") }
	},
}

func TestACachedStateEndsWithTheEventOfAnErasure(t *testing.T) {
	for name, newReader := range stateReaders {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				read := newReader(p)
				requireName(t, "Ann", read)
				p.erase("7", "erasure-7")

				for _, err := range typed.Events(p.service, p.client.ReadStream(t.Context(), "erasure-7", eventstore.Start)) {
					require.NoError(t, err)
				}

				requireName(t, "", read)
			})
		})
	}
}

func requireName(t *testing.T, want string, read nameReader) {
	t.Helper()
	name, err := read(t.Context())
	require.NoError(t, err)
	require.Equal(t, want, name)
}

func TestAStateThatIncludesAnErasureLacksTheData(t *testing.T) {
	for _, name := range []string{"Get", "Update", "atomicstore"} {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				read := stateReaders[name](p)
				requireName(t, "Ann", read)

				p.erase("7", "payment-7")

				requireName(t, "", read)
			})
		})
	}
}

func TestAWorkerGetsNoCachedStateWithErasedData(t *testing.T) {
	for name, newReader := range stateReaders {
		t.Run(name, func(t *testing.T) {
			withPayments(t, func(t *testing.T, p *payments) {
				read := newReader(p)
				requireName(t, "Ann", read)
				p.erase("7", "erasure-7")
				p.pay("payment-8")

				var row atomic.Value
				sub := p.join("payment-8")
				p.background(func(ctx context.Context) error {
					return sub.RunEvents(ctx, 1, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
						name, err := read(ctx)
						row.Store("name: " + name)
						return err
					})
				})

				require.Equal(t, "name: ", row.Load())
			})
		})
	}
}

func TestAWorkerKeepsACachedStateWhileItsKeysExist(t *testing.T) {
	withPayments(t, func(t *testing.T, p *payments) {
		var applied atomic.Int64
		view := p.view(func(name string, e typed.Event[any]) string {
			applied.Add(1)
			return keepName(name, e)
		})
		sub := p.join("payment-8")
		p.background(func(ctx context.Context) error {
			return sub.RunEvents(ctx, 1, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
				_, err := view.Get(ctx, "7")
				return err
			})
		})

		for range 5 {
			p.pay("payment-8")
			time.Sleep(time.Second)
		}

		require.EqualValues(t, 1, applied.Load())
	})
}
