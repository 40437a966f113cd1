package compat

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

// These programs use what commit 5b6692f7 has added.

func TestAServiceThatStartsBeforeItsServer(t *testing.T) {
	srv, _ := connect(t)
	var isUp atomic.Bool
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if !isUp.Load() {
			return nil, errors.New("the server is down")
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	client := connectTo(t, srv, eventstore.WithLazyConnect(), eventstore.WithDialer(dial))
	isUp.Store(true)
	write(t.Context(), t, client, "account-1", "opened")
}

func TestATestWithAnExternalServer(t *testing.T) {
	srv, direct := connect(t)
	external := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.External(srv.AdminURL()))
	write(t.Context(), t, external.Client(t), "account-1", "opened")
	_, err := direct.LastEvent(t.Context(), "account-1")
	require.NoError(t, err)
}

func TestATestOfAHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		write(t.Context(), t, client, "account-1", "opened", "closed")
		var events atomic.Int64
		check := func(handle func(e *eventstore.Event)) error {
			cfg := listener.Config{Name: "events", Stream: "account-1", Store: listener.StreamStore(client, "checkpoint-")}
			return listenertest.Check(t.Context(), listenertest.Model{
				New: func() (*listener.Listener, error) {
					return listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
						handle(e.Event)
						return nil
					})
				},
				Empty: func(context.Context) error {
					events.Store(0)
					return nil
				},
				Dump: func(context.Context) (rows []string, _ error) {
					for i := range events.Load() {
						rows = append(rows, fmt.Sprint("event ", i))
					}
					return rows, nil
				},
			})
		}
		require.NoError(t, check(func(e *eventstore.Event) { events.Store(max(events.Load(), e.Number+1)) }))
		finding := check(func(*eventstore.Event) { events.Add(1) })
		require.Error(t, finding, "this handler counts a repeated event twice")
		require.NotErrorIs(t, finding, eventstore.ErrArgument)
	})
}
