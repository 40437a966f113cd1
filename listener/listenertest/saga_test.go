package listenertest_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

func TestTheAdviceForAHandlerThatStoresEventsNamesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		_, err := client.AppendOne(t.Context(), "payment-1", eventstore.Any, eventstore.JSONEvent("paid", 1))
		require.NoError(t, err)
		db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		store, err := boltstore.New(db, "checkpoints")
		require.NoError(t, err)

		var targets eventsrc.Storage
		react := func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			_, err := targets.Append(ctx, "account-1", eventstore.Any, []eventstore.EventData{{Type: "credited"}})
			return err
		}
		cfg := listener.Config{Name: "saga", Stream: "payment-1"}
		withStore := cfg
		withStore.Store = store
		for when, create := range map[string]func() (*listener.Listener, error){
			"a crash repeats":       func() (*listener.Listener, error) { return listener.New(client, withStore, react) },
			"gets all events again": func() (*listener.Listener, error) { return listener.New(client, cfg, react) },
			"is rolled back": func() (*listener.Listener, error) {
				return listener.NewTx(client, cfg, store, func(ctx context.Context, _ *bbolt.Tx, e eventstore.ResolvedEvent) error { return react(ctx, e) })
			},
		} {
			err := listenertest.Check(t.Context(), listenertest.Model{
				New: create,
				Empty: func(context.Context) error {
					targets = eventsrc.Memory()
					return nil
				},
				Dump: func(ctx context.Context) ([]string, error) {
					page, err := targets.ReadPage(ctx, "account-1", 0, 1)
					return []string{fmt.Sprint(page.Last)}, err
				},
			})
			require.ErrorContains(t, err, when)
			require.ErrorContains(t, err, "eventsrc.Once")
		}
	})
}

func TestTheAdviceForASagaOnASharedAggregateIsToKeepTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		for _, order := range []string{"order-1", "order-2"} {
			_, err := client.AppendOne(t.Context(), order, eventstore.Any, eventstore.JSONEvent("placed", 1))
			require.NoError(t, err)
		}
		var targets eventsrc.Storage
		reserveLastItem := func(ctx context.Context, e eventstore.ResolvedEvent) error {
			reserved := []eventstore.EventData{{Type: "reserved", Data: []byte(e.Event.Stream)}}
			_, err := targets.Append(ctx, "stock-lamp", eventstore.NoStream, reserved)
			if errors.Is(err, eventstore.ErrWrongExpectedVersion) {
				return nil
			}
			return err
		}
		cfg := listener.Config{Name: "saga", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
		model := listenertest.Model{
			New: func() (*listener.Listener, error) { return listener.New(client, cfg, reserveLastItem) },
			Empty: func(context.Context) error {
				targets = eventsrc.Memory()
				return nil
			},
			Dump: func(ctx context.Context) (rows []string, _ error) {
				page, err := targets.ReadPage(ctx, "stock-lamp", 0, 10)
				for _, e := range page.Events {
					rows = append(rows, string(e.Event.Data))
				}
				return rows, err
			},
		}

		cfg.Parallel = 2
		err := listenertest.Check(t.Context(), model)
		require.ErrorContains(t, err, "use RetryForever without Partitions and Parallel")
		require.ErrorContains(t, err, "If the handler stores events, it needs the order of the log when several keys compete")
		require.Regexp(t, "\nIf the handler writes rows, .* join ", err.Error())

		cfg.Parallel = 0
		require.NoError(t, listenertest.Check(t.Context(), model), "the advice works")
	})
}
