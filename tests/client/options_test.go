package client_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

func TestInvalidOptions(t *testing.T) {
	for says, o := range map[string]eventstore.Option{
		"WithTimeout must be positive, got 0s":             eventstore.WithTimeout(0),
		"positive interval and timeout, got 0s and 1s":     eventstore.WithHeartbeat(0, time.Second),
		"WithMaxAttempts must not be negative, got -1":     eventstore.WithMaxAttempts(-1),
		"WithMaxInFlight must be at least 1, got 0":        eventstore.WithMaxInFlight(0),
		"WithBackoff: the function is nil":                 eventstore.WithBackoff(nil),
		"WithLogger: the logger is nil":                    eventstore.WithLogger(nil),
		"an option is nil":                                 nil,
		"the password is empty":                            eventstore.WithCredentials("admin", ""),
		"the login has 300 bytes":                          eventstore.WithCredentials(string(make([]byte, 300)), "x"),
		"the login is empty":                               eventstore.WithCredentials("", "x"),
		"the password has 256 bytes, but the limit is 255": eventstore.WithCredentials("ä", string(make([]byte, 256))),
		"the password has 256 byte":                        eventstore.WithCredentials("a", string(make([]byte, 256))),
	} {
		_, err := eventstore.Connect(t.Context(), "tcp://127.0.0.1:1", o)
		require.ErrorIs(t, err, eventstore.ErrArgument, says)
		require.ErrorContains(t, err, says)
	}
}

func TestTheLongestDurationsDoNotOverflow(t *testing.T) {
	const longest = time.Duration(math.MaxInt64)
	keys := fmt.Sprintf("&timeout=%[1]v&heartbeatInterval=%[1]v&heartbeatTimeout=%[1]v&gossipTimeout=%[1]v", longest)
	options := []eventstore.Option{
		eventstore.WithTimeout(longest),
		eventstore.WithHeartbeat(longest, longest),
		eventstore.WithMaxAttempts(math.MaxInt),
		eventstore.WithMaxInFlight(math.MaxInt),
		eventstore.WithMaxInFlightBytes(math.MaxInt),
		eventstore.WithQueue(math.MaxInt),
	}

	for name, tt := range map[string]struct {
		scheme, keys string
		options      []eventstore.Option
	}{
		"options over TCP":  {scheme: "gossip", options: options},
		"options over gRPC": {scheme: "kurrentdb+discover", options: options},
		"keys over TCP":     {scheme: "gossip", keys: keys},
		"keys over gRPC":    {scheme: "kurrentdb+discover", keys: keys},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: plain261()})
				require.NoError(t, err)
				defer func() { require.NoError(t, nodes.Close()) }()
				require.NoError(t, nodes.WaitReady(t.Context()))
				time.Sleep(2 * time.Second) // until all nodes have the users

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				seed := strings.TrimPrefix(nodes.HTTPURL(0), "http://")
				target := tt.scheme + "://admin:changeit@" + seed + "?tls=false" + tt.keys
				c, err := eventstore.Connect(ctx, target, append(tt.options, eventstore.WithDialer(network.Dial))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()

				time.Sleep(time.Second)
				_, err = c.Append(ctx, "s", eventstore.NoStream, numbered(3))
				require.NoError(t, err)
				require.Equal(t, []int64{1, 2}, numbers(t, c, "s", eventstore.After(0), eventstore.Limit(math.MaxInt64)))
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}

// With WithFailFast, calls do not wait for a connection. This also applies to a call whose connection is lost, which
// may have been applied.
func TestFailFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			alive(p, func(f messages.Frame) bool {
				if f.Command == messages.Ping {
					p.Send(messages.Pong, f.ID, "")
				}
				return true
			})
		}))}
		c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr+"?failFast=true", eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		lost := make(chan error, 1)
		go func() {
			_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
			lost <- err
		}()
		time.Sleep(time.Second)
		l.mu.Lock()
		l.refuse = errors.New("no server")
		l.mu.Unlock()
		begun := time.Now()
		l.cut()
		err = <-lost
		require.ErrorIs(t, err, eventstore.ErrConnectionLost)
		require.ErrorIs(t, err, eventstore.ErrDisconnected)
		require.True(t, eventstore.MaybeApplied(err))
		synctest.Wait()
		for _, err := range []error{
			c.Ping(t.Context()),
			func() error { _, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1)); return err }(),
			func() error {
				_, err := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1)).Wait(t.Context())
				return err
			}(),
		} {
			require.ErrorIs(t, err, eventstore.ErrDisconnected)
			require.ErrorContains(t, err, "not connected: connect to server:1113: no server")
			require.True(t, eventstore.Retryable(err))
			require.False(t, eventstore.MaybeApplied(err))
		}
		require.Equal(t, begun, time.Now())
		l.mu.Lock()
		l.refuse = nil
		l.mu.Unlock()
		for s := range c.Watch(t.Context()) {
			if s.Phase == eventstore.Connected {
				break
			}
		}
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())
	})
}

// A read-only client does not send commands that may change something.
func TestReadOnly(t *testing.T) {
	writer := embedded(t)
	_, err := writer.Append(t.Context(), "s", eventstore.NoStream, numbered(3))
	require.NoError(t, err)
	c := embedded(t, eventstore.WithReadOnly())
	for name, change := range map[string]func() error{
		"append": func() error { _, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1)); return err },
		"async": func() error {
			_, err := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1)).Wait(t.Context())
			return err
		},
		"delete":      func() error { _, err := c.Delete(t.Context(), "s", eventstore.Any); return err },
		"hard delete": func() error { _, err := c.HardDelete(t.Context(), "s", eventstore.Any); return err },
		"transaction": func() error { _, err := c.StartTransaction(t.Context(), "s", eventstore.Any); return err },
		"metadata": func() error {
			_, err := c.SetMetadata(t.Context(), "s", eventstore.Any, eventstore.StreamMetadata{})
			return err
		},
		"write":  func() error { return ignore(c.Call(t.Context(), messages.Raw(messages.WriteEvents, nil))) },
		"commit": func() error { return ignore(c.Call(t.Context(), messages.Raw(messages.TransactionCommit, nil))) },
		"create": func() error {
			return ignore(c.Call(t.Context(), messages.Raw(messages.CreatePersistentSubscription, nil)))
		},
		"scavenge": func() error { return ignore(c.Call(t.Context(), messages.Raw(messages.ScavengeDatabase, nil))) },
		"unknown":  func() error { return ignore(c.Call(t.Context(), messages.Raw(0x7F, nil))) },
		"open": func() error {
			_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.UpdatePersistentSubscription, nil), window)
			return err
		},
	} {
		err := change()
		require.ErrorIs(t, err, eventstore.ErrReadOnly, name)
		require.False(t, eventstore.MaybeApplied(err), name)
		require.Zero(t, c.Stats().InFlight, name)
	}
	require.NoError(t, c.Ping(t.Context()))
	_, err = c.ReadEvent(t.Context(), "s", eventstore.End)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	x, err := private.Session(c).Open(t.Context(), messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: new(string), ResolveLinkTos: new(bool)}), window)
	require.NoError(t, err)
	require.NoError(t, x.Close())
}

func TestCallOptionsAreOptionsOfReads(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	opts := []eventstore.CallOption{eventstore.As("admin", "wrong"), eventstore.RequireLeader(false)}
	for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.Options(opts...)) {
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	}
	opts[0] = eventstore.As("admin", "changeit")
	require.Len(t, numbers(t, c, "s", eventstore.Start, eventstore.Options(opts...)), 1)
}

var asStranger = eventstore.As("stranger", "wrong")

func readToEnd(events func(yield func(eventstore.ResolvedEvent, error) bool)) error {
	for _, err := range events {
		if err != nil {
			return err
		}
	}
	return nil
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
