package conformance_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// The password of a user changes while a client is connected, and WithCredentialsFunc returns the new one a little
// later. The client continues, and so do subscriptions, listeners and the members of a group.
func TestClientContinuesWithANewPassword(t *testing.T) {
	t.Parallel() // the test mostly waits
	for name, follow := range map[string]func(ctx context.Context, c *eventstore.Client, got chan<- string) error{
		"read": func(ctx context.Context, c *eventstore.Client, got chan<- string) error {
			for next := int64(0); ; {
				e, err := c.ReadEvent(ctx, "orders", eventstore.At(next))
				switch {
				case err == nil:
					got <- e.Event.Type
					next++
				case ctx.Err() != nil || !errors.Is(err, eventstore.ErrEventNotFound) && !errors.Is(err, eventstore.ErrStreamNotFound):
					return err
				}
			}
		},
		"subscription": func(ctx context.Context, c *eventstore.Client, got chan<- string) error {
			s, err := subscription.Open(ctx, c, subscription.Config{Stream: "orders"})
			if err != nil {
				return err
			}
			defer func() { _ = s.Close() }()
			for e, err := range s.Events(ctx) {
				if err != nil {
					return err
				}
				got <- e.Event.Type
			}
			return nil
		},
		"group": func(ctx context.Context, c *eventstore.Client, got chan<- string) error {
			s, err := persistent.Join(ctx, c, persistent.Config{Stream: "orders", Group: "g"})
			if err != nil {
				return err
			}
			defer func() { _ = s.Close() }() //nolint:contextcheck // Close has no context
			return s.RunEvents(ctx, 1, func(_ context.Context, e eventstore.ResolvedEvent) error {
				got <- e.Event.Type
				return nil
			})
		},
		"listener": func(ctx context.Context, c *eventstore.Client, got chan<- string) error {
			l, err := listener.New(c, listener.Config{Name: "l", Stream: "orders"}, func(_ context.Context, e eventstore.ResolvedEvent) error {
				got <- e.Event.Type
				return nil
			})
			if err != nil {
				return err
			}
			return l.Run(ctx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
			ctx, root, boss := testContext(t), srv.Admin(t), srv.Client(t)
			require.NoError(t, root.CreateUser(ctx, admin.NewUser{Login: "service", Password: "monday"}))
			_, err := boss.SetMetadata(ctx, "orders", eventstore.NoStream, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"service"}}})
			require.NoError(t, err)
			require.NoError(t, persistent.Create(ctx, boss, "orders", "g", persistent.DefaultSettings()))
			var password atomic.Value
			password.Store("monday")
			c := srv.Client(t, eventstore.WithCredentialsFunc(func(context.Context) (user, secret string, err error) {
				return "service", password.Load().(string), nil
			}))
			got, ended := make(chan string, 100), make(chan error, 1)
			following, stop := context.WithCancel(ctx)
			go func() { ended <- follow(following, c, got) }()
			write := func(kind string) {
				t.Helper()
				_, err := boss.AppendOne(ctx, "orders", eventstore.Any, eventstore.EventData{Type: kind})
				require.NoError(t, err)
				for {
					select {
					case arrived := <-got:
						if arrived == kind { // a group may deliver earlier events again
							return
						}
					case err := <-ended:
						require.NoError(t, err, "after %s", kind)
						t.Fatalf("it has ended after %s", kind)
					}
				}
			}
			write("monday")
			require.NoError(t, root.ResetPassword(ctx, "service", "tuesday"))
			time.AfterFunc(200*time.Millisecond, func() { password.Store("tuesday") })
			write("tuesday")
			srv.Cut()
			write("after the loss")
			stop()
			if err := <-ended; err != nil {
				require.ErrorIs(t, err, context.Canceled)
			}
		})
	}
}

// A consumer acknowledges a message after its password was changed. The server refuses that, but still has the consumer. The
// next message must not wait there until its timeout.
func TestNoMessageWaitsForAConsumerWithAnOldPassword(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	ctx, root, boss := testContext(t), srv.Admin(t), srv.Client(t)
	require.NoError(t, root.CreateUser(ctx, admin.NewUser{Login: "service", Password: "monday"}))
	settings := persistent.DefaultSettings()
	settings.MessageTimeout = persistent.Never // so that a message that waits there never arrives
	require.NoError(t, persistent.Create(ctx, boss, "orders", "g", settings))
	_, err := boss.SetMetadata(ctx, "orders", eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"service"}}})
	require.NoError(t, err)
	var password atomic.Value
	password.Store("monday")
	c := srv.Client(t, eventstore.WithCredentialsFunc(func(context.Context) (user, secret string, err error) {
		return "service", password.Load().(string), nil
	}))
	write := func(kind string) {
		t.Helper()
		_, err := boss.AppendOne(ctx, "orders", eventstore.Any, eventstore.EventData{Type: kind})
		require.NoError(t, err)
	}
	consumer, err := persistent.Join(ctx, c, persistent.Config{Stream: "orders", Group: "g"})
	require.NoError(t, err)
	defer func() { _ = consumer.Close() }() // the last acknowledgement may be on its way
	write("monday")
	first, err := consumer.Recv(ctx)
	require.NoError(t, err)
	require.NoError(t, root.ResetPassword(ctx, "service", "tuesday"))
	refused := make(chan struct{}, 100)
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.NotAuthenticated {
			refused <- struct{}{}
		}
		return eventstoretest.Pass
	})
	require.NoError(t, first.Ack(ctx))
	<-refused
	write("tuesday")
	time.AfterFunc(100*time.Millisecond, func() { password.Store("tuesday") })
	for {
		next, err := consumer.Recv(ctx)
		require.NoError(t, err)
		if next.Event.Type == "tuesday" {
			break
		}
		require.NoError(t, next.Ack(ctx)) // the group delivers the first message again, because the server refused its acknowledgement
	}
}
