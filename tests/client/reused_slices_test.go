package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/messages"
)

var asStranger = eventstore.As("stranger", "wrong")

func TestAFilterDoesNotShareItsPrefixes(t *testing.T) {
	for _, newFilter := range []func(...string) eventstore.Filter{eventstore.StreamPrefix, eventstore.EventTypePrefix} {
		order := &eventstore.Event{Stream: "order-1", Type: "orderPlaced"}
		prefixes := []string{"order"}
		filter := newFilter(prefixes...)

		prefixes[0] = "refund"
		require.True(t, filter.Match(order))

		message, err := private.FilterMessage(filter)
		require.NoError(t, err)
		message.Data[0] = "refund"
		require.True(t, filter.Match(order))
	}
}

// Each case prepares something with the options, and returns the step that uses them later.
func TestReusingASliceOfOptionsChangesNoEarlierCall(t *testing.T) {
	type client = *eventstore.Client
	for name, prepare := range map[string]func(context.Context, client, []eventstore.CallOption, []eventstore.ReadOption) func() error{
		"Options": func(ctx context.Context, c client, opts []eventstore.CallOption, _ []eventstore.ReadOption) func() error {
			combined := eventstore.Options(opts...)
			return func() error { return c.Authenticate(ctx, combined) }
		},
		"ReadStream": func(ctx context.Context, c client, _ []eventstore.CallOption, opts []eventstore.ReadOption) func() error {
			events := c.ReadStream(ctx, "s", eventstore.Start, opts...)
			return func() error { return readToEnd(events) }
		},
		"ReadAll": func(ctx context.Context, c client, _ []eventstore.CallOption, opts []eventstore.ReadOption) func() error {
			events := c.ReadAll(ctx, eventstore.Start, opts...)
			return func() error { return readToEnd(events) }
		},
		"Pager": func(ctx context.Context, c client, _ []eventstore.CallOption, opts []eventstore.ReadOption) func() error {
			pager := private.NewPager(c, "s", 0, opts...)
			return func() error {
				defer pager.Close()
				_, err := pager.Read(ctx, eventstore.Start)
				return err
			}
		},
		"StartTransaction": func(ctx context.Context, c client, opts []eventstore.CallOption, _ []eventstore.ReadOption) func() error {
			tx, err := c.StartTransaction(ctx, "s", eventstore.Any, opts...)
			if err != nil {
				return func() error { return err }
			}
			return func() error { return tx.Write(ctx, numbered(1)) }
		},
		"ContinueTransaction": func(ctx context.Context, c client, opts []eventstore.CallOption, _ []eventstore.ReadOption) func() error {
			tx, err := c.StartTransaction(ctx, "s", eventstore.Any)
			if err != nil {
				return func() error { return err }
			}
			continued := c.ContinueTransaction(tx.ID(), opts...)
			return func() error { return continued.Write(ctx, numbered(1)) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
				_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)

				callOptions := []eventstore.CallOption{eventstore.RequireLeader(true)}
				readOptions := []eventstore.ReadOption{eventstore.RequireLeader(true)}
				use := prepare(t.Context(), c, callOptions, readOptions)

				callOptions[0] = asStranger
				readOptions[0] = asStranger
				require.NoError(t, use())
			})
		})
	}
}

func readToEnd(events func(yield func(eventstore.ResolvedEvent, error) bool)) error {
	for _, err := range events {
		if err != nil {
			return err
		}
	}
	return nil
}

// Wait needs the options to read the stream, if an append that was sent again meets a conflict.
func TestAPendingAppendKeepsItsOptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t)
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
		dropFirst(srv, messages.WriteEventsCompleted)

		opts := []eventstore.CallOption{eventstore.RequireLeader(true)}
		pending := c.AppendAsync(t.Context(), "s", eventstore.NoStream, numbered(1), opts...)
		opts[0] = asStranger

		_, err = pending.Wait(t.Context())
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
		require.False(t, eventstore.MaybeApplied(err), err)
	})
}

// dropFirst makes the server lose the next frame with a command.
func dropFirst(srv *eventstoretest.Server, command messages.Command) {
	var dropped atomic.Bool
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == command && !dropped.Swap(true) {
			return eventstoretest.Drop
		}
		return eventstoretest.Pass
	})
}

func TestWithHooksKeepsItsHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialed atomic.Bool
		hooks := []eventstore.Hook{dials(func(eventstore.DialInfo) { dialed.Store(true) })}
		option := eventstore.WithHooks(hooks...)
		hooks[0] = dials(func(eventstore.DialInfo) {})

		eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, option)
		require.True(t, dialed.Load())
	})
}
