package listener_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// A program closes its client in a function that the listener calls. Close must return, and Run must end.
func TestEachCallbackMayCloseTheClient(t *testing.T) {
	for name, set := range map[string]func(cfg *listener.Config, end func()){
		"OnInit": func(cfg *listener.Config, end func()) {
			cfg.OnInit = func(context.Context) error { end(); return nil }
		},
		"OnCaughtUp": func(cfg *listener.Config, end func()) { cfg.OnCaughtUp = func(context.Context) { end() } },
		"OnNotice":   func(cfg *listener.Config, end func()) { cfg.OnNotice = func(subscription.Notice) { end() } },
		"Key": func(cfg *listener.Config, end func()) {
			cfg.Parallel, cfg.Key = 4, func(eventstore.ResolvedEvent) string { end(); return "" }
		},
		"Backoff": func(cfg *listener.Config, end func()) {
			cfg.Backoff = func() backoff.BackOff { end(); return constant() }
		},
		"the handler": nil,
	} {
		for _, parallel := range []int{1, 4} {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 3)
				end := func() { require.NoError(t, c.Close()) }
				cfg := listener.Config{Stream: "s", Parallel: parallel}
				if set != nil {
					set(&cfg, end)
				}
				l, err := listener.New(c, cfg, func(context.Context, eventstore.ResolvedEvent) error {
					if set == nil {
						end()
					}
					if name == "Backoff" {
						return errors.New("broken")
					}
					return nil
				})
				require.NoError(t, err)
				require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrClosed, name)
			})
		}
	}
}

// requireEndsWithTheClient closes the client while work is stuck, and requires that work returns ErrClosed soon.
func requireEndsWithTheClient(t *testing.T, c *eventstore.Client, work func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	time.AfterFunc(time.Minute, func() { _ = c.Close() })
	startedAt := time.Now()
	err := work(ctx)
	require.ErrorIs(t, err, eventstore.ErrClosed)
	require.NotErrorIs(t, err, context.Canceled)
	require.WithinRange(t, time.Now(), startedAt.Add(time.Minute), startedAt.Add(time.Minute+10*time.Second))
}

func TestEachModeEndsWhenTheClientIsClosed(t *testing.T) {
	handlers := map[string]listener.Handler{
		"fails":       func(context.Context, eventstore.ResolvedEvent) error { return errors.New("broken") },
		"unavailable": func(context.Context, eventstore.ResolvedEvent) error { return listener.ErrStoreUnavailable },
		"waits":       func(ctx context.Context, _ eventstore.ResolvedEvent) error { <-ctx.Done(); return ctx.Err() },
	}
	type build func(listener.Config, listener.Handler) *listener.Listener
	type work = func(context.Context) error
	modes := map[string]func(t *testing.T, c *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work{
		"run": func(_ *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			return b(cfg, h).Run
		},
		"with the lease": func(_ *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			cfg.Store = newLeasedTxStore()
			return b(cfg, h).Run
		},
		"without the lease": func(t *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			t.Helper()
			store := newLeasedTxStore()
			_, err := store.Acquire(t.Context(), "l", "another instance", time.Hour)
			require.NoError(t, err)
			cfg.Store = store
			return b(cfg, h).Run
		},
		"fan-out": func(t *testing.T, c *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			t.Helper()
			var err error
			cfg.Fanout, err = listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
			require.NoError(t, err)
			go func() { _ = cfg.Fanout.Run(t.Context()) }()
			return b(cfg, h).Run
		},
		"paused": func(t *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			t.Helper()
			l := b(cfg, h)
			_, err := l.Pause(t.Context())
			require.NoError(t, err)
			return l.Run
		},
		"OnInit": func(_ *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			cfg.OnInit = func(context.Context) error { return listener.ErrStoreUnavailable }
			return b(cfg, h).Run
		},
		"patch": func(_ *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			return func(ctx context.Context) error {
				_, err := b(cfg, h).RunPatch(ctx, listener.PatchConfig{Name: "p", Until: eventstore.End}, h)
				return err
			}
		},
		"replay": func(t *testing.T, _ *eventstore.Client, b build, cfg listener.Config, h listener.Handler) work {
			t.Helper()
			cfg.OnFailure, cfg.From, cfg.Store = listener.RetryThenSkip(1), eventstore.At(299), newTxStore()
			require.NoError(t, start(t, b(cfg, handlers["fails"]))())
			cfg.OnFailure = listener.RetryThenSkip(1000)
			return func(ctx context.Context) error {
				_, err := b(cfg, h).ReplayFailed(ctx)
				return err
			}
		},
	}
	for kind := range kinds {
		for mode, prepare := range modes {
			for handler, h := range handlers {
				t.Run(fmt.Sprintf("%s/%s/%s", kind, mode, handler), func(t *testing.T) {
					bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
						write(t, c, 0, 300) // more than Parallel keeps in memory
						b := func(cfg listener.Config, h listener.Handler) *listener.Listener { return newOfKind(t, kind, c, cfg, h) }
						requireEndsWithTheClient(t, c, prepare(t, c, b, listener.Config{Name: "l", Stream: "s"}, h))
					})
				})
			}
		}
	}
}

// newOfKind makes a listener of one of the kinds. For NewTx, cfg.Store is nil or a store with transactions.
func newOfKind(t *testing.T, kind string, c *eventstore.Client, cfg listener.Config, h listener.Handler) *listener.Listener {
	t.Helper()
	build := kinds[kind]
	if store, ok := cfg.Store.(listener.TxStore[*txData]); ok && kind == "tx" {
		build = func(c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			cfg.Store = nil
			return listener.NewTx(c, cfg, store, func(ctx context.Context, _ *txData, e eventstore.ResolvedEvent) error { return h(ctx, e) })
		}
	}
	l, err := build(c, cfg, h)
	require.NoError(t, err)
	return l
}

func TestABlockedFanoutEndsWhenTheClientIsClosed(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		fan, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		slow := fan.Attach(listener.AttachOptions{Buffer: 1})
		defer func() { require.NoError(t, slow.Close()) }()
		time.AfterFunc(time.Second, func() { write(t, c, 0, 3) })
		requireEndsWithTheClient(t, c, fan.Run)
	})
}
