package listener_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// named is a handler that records each event as number@stream.
type named struct {
	mu    sync.Mutex
	names []string
}

func (s *named) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names = append(s.names, fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream))
	return nil
}

func appendTo(t *testing.T, c *eventstore.Client, stream string, types ...string) {
	t.Helper()
	var events []eventstore.EventData
	for _, typ := range types {
		events = append(events, eventstore.EventData{Type: typ})
	}
	_, err := c.Append(t.Context(), stream, eventstore.Any, events)
	require.NoError(t, err)
}

// accounts makes a listener follow the events of all accounts, like the category stream.
func accounts(cfg *listener.Config) {
	cfg.Stream, cfg.Where = eventstore.AllStreams, eventstore.StreamPrefix("account-")
}

// Each kind of listener follows $all with a prefix, also over several runs. Its checkpoint advances over events that
// the filter does not pick.
func TestAllStreamsWithAPrefix(t *testing.T) {
	kinds := map[string]func(t *testing.T, c *eventstore.Client, cfg listener.Config, s *memoryTxStore, got *named) *listener.Listener{
		"one by one": func(t *testing.T, c *eventstore.Client, cfg listener.Config, s *memoryTxStore, got *named) *listener.Listener {
			t.Helper()
			cfg.Store = s
			l, err := listener.New(c, cfg, got.handle)
			require.NoError(t, err)
			return l
		},
		"batch": func(t *testing.T, c *eventstore.Client, cfg listener.Config, s *memoryTxStore, got *named) *listener.Listener {
			t.Helper()
			cfg.Store = s
			l, err := listener.NewBatch(c, cfg, func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
				for _, e := range batch {
					if err := got.handle(ctx, e); err != nil {
						return err
					}
				}
				return nil
			})
			require.NoError(t, err)
			return l
		},
		"parallel": func(t *testing.T, c *eventstore.Client, cfg listener.Config, s *memoryTxStore, got *named) *listener.Listener {
			t.Helper()
			cfg.Store, cfg.Parallel = s, 3
			cfg.Key = func(eventstore.ResolvedEvent) string { return "" } // so that the events are handled in order
			l, err := listener.New(c, cfg, got.handle)
			require.NoError(t, err)
			return l
		},
		"transactions": func(t *testing.T, c *eventstore.Client, cfg listener.Config, s *memoryTxStore, got *named) *listener.Listener {
			t.Helper()
			l, err := listener.NewTx(c, cfg, s, func(ctx context.Context, _ *txData, e eventstore.ResolvedEvent) error { return got.handle(ctx, e) })
			require.NoError(t, err)
			return l
		},
	}
	for name, make := range kinds {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				appendTo(t, c, "account-1", "opened", "changed")
				appendTo(t, c, "other", "opened")
				appendTo(t, c, "account-2", "opened")
				s, got := newTxStore(), &named{}
				cfg := listener.Config{Name: "l"}
				accounts(&cfg)
				l := make(t, c, cfg, s, got)
				stop := start(t, l)
				appendTo(t, c, "account-1", "changed")
				srv.Cut()
				time.Sleep(time.Minute)
				appendTo(t, c, "account-3", "opened")
				time.Sleep(2 * time.Second)
				synctest.Wait()
				want := []string{"0@account-1", "1@account-1", "0@account-2", "2@account-1", "0@account-3"}
				require.Equal(t, want, got.names)
				savedCheckpoint := func() (at eventstore.Checkpoint) {
					time.Sleep(time.Minute)
					synctest.Wait()
					s.locked(t, func() { at = s.data.checkpoints["l"] })
					return at
				}
				before := savedCheckpoint()
				for range 200 {
					appendTo(t, c, "other", "changed")
				}
				after := savedCheckpoint()
				moved, err := after.Compare(before)
				require.NoError(t, err)
				require.Equal(t, 1, moved, "%v, then %v", before, after)
				require.Equal(t, after, l.Status().Checkpoint)
				require.NoError(t, stop())
				appendTo(t, c, "account-1", "closed")
				require.NoError(t, start(t, make(t, c, cfg, s, got))())
				require.Equal(t, append(want, "3@account-1"), got.names)
			})
		})
	}
}

func TestPatchAllStreams(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var checkpoints []eventstore.Checkpoint
		for i := range 6 {
			appendTo(t, c, fmt.Sprintf("account-%d", i), "opened")
			appendTo(t, c, "other", "opened")
		}
		cfg := listener.Config{Name: "l"}
		accounts(&cfg)
		l, err := listener.New(c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			checkpoints = append(checkpoints, e.Checkpoint())
			return nil
		})
		require.NoError(t, err)
		stop := start(t, l)
		require.Len(t, checkpoints, 6)
		var got named
		at, err := l.Patch(t.Context(), checkpoints[1], checkpoints[3], got.handle)
		require.NoError(t, err)
		require.Equal(t, checkpoints[3], at)
		require.Equal(t, []string{"0@account-2", "0@account-3"}, got.names)
		got.names = nil
		_, err = l.Patch(t.Context(), eventstore.Start, eventstore.End, got.handle)
		require.NoError(t, err)
		require.Len(t, got.names, 6)
		require.NoError(t, stop())
	})
}

// In a single stream the client applies the filter. It compares the target of a link.
func TestFilterOfASingleStream(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "opened", "changed", "opened")
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{
			{Type: "$>", Data: []byte("0@account-1")}, {Type: "$>", Data: []byte("1@account-1")}, {Type: "$>", Data: []byte("2@account-1")},
		})
		require.NoError(t, err)
		var got, patched named
		l, err := listener.New(c, listener.Config{Stream: "s", Where: eventstore.EventTypePrefix("opened")}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		want := []string{"0@account-1", "2@account-1"}
		require.Equal(t, want, got.names)
		_, err = l.Patch(t.Context(), eventstore.Start, eventstore.End, patched.handle)
		require.NoError(t, err)
		require.Equal(t, want, patched.names)
		require.NoError(t, stop())
	})
}

// A listener of $all must not receive the links that it has stored for failed events.
func TestListenerOfAllStreamsIgnoresItsFailures(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "opened")
		calls := 0
		l, err := listener.New(c, listener.Config{
			Name: "l", Stream: eventstore.AllStreams, From: eventstore.End, Backoff: constant, OnFailure: listener.RetryThenPark(2, "parked"),
		}, func(context.Context, eventstore.ResolvedEvent) error { calls++; return errors.New("always fails") })
		require.NoError(t, err)
		stop := start(t, l)
		appendTo(t, c, "account-1", "closed")
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 2, calls)
		require.Len(t, failures(t, c, "parked"), 1)
		require.NoError(t, stop())
	})
}

// The projections of the server write the streams of a category and of an event type.
func TestACategoryAndAnEventType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
		c := srv.Client(t)
		categories, types := &named{}, &named{}
		for stream, got := range map[string]*named{"$ce-account": categories, "$et-opened": types} {
			l, err := listener.New(c, listener.Config{Stream: stream}, got.handle)
			require.NoError(t, err)
			stop := start(t, l)
			defer func() { require.NoError(t, stop()) }()
		}
		appendTo(t, c, "account-1", "opened", "changed")
		appendTo(t, c, "other-1", "opened")
		appendTo(t, c, "account-2", "opened")
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, []string{"0@account-1", "1@account-1", "0@account-2"}, categories.names)
		require.Equal(t, []string{"0@account-1", "0@other-1", "0@account-2"}, types.names)
	})
}

// The error says once who may read the stream, whether the subscription or a read was refused.
func TestAccessDeniedSaysWhoMayRead(t *testing.T) {
	for _, reading := range []bool{false, true} {
		bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
			anonymous := srv.Client(t, eventstore.WithCredentials("", ""))
			if reading { // the subscription is accepted
				anonymous = c
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					switch f.Command {
					case messages.ReadStreamEventsForwardCompleted:
						return eventstoretest.Replace(f.Command, []byte{0x10, 5, 0x18, 0, 0x20, 0, 0x28, 0, 0x30, 0})
					case messages.ReadAllEventsForwardCompleted:
						return eventstoretest.Replace(f.Command, []byte{0x08, 0, 0x10, 0, 0x20, 0, 0x28, 0, 0x30, 3})
					}
					return eventstoretest.Pass
				})
			}
			for _, stream := range []string{eventstore.AllStreams, "$ce-account", "$et-opened"} {
				l, err := listener.New(anonymous, listener.Config{Stream: stream}, new(named).handle)
				require.NoError(t, err)
				err = l.Run(t.Context())
				require.ErrorIs(t, err, eventstore.ErrAccessDenied, stream)
				require.Equal(t, 1, strings.Count(err.Error(), "only administrators may"), "%v", err)
				require.Equal(t, reading, strings.Contains(err.Error(), "read \""), "%v", err)
			}
		})
	}
}

func TestCheckpointPastTheEndIsAnError(t *testing.T) {
	for name, c := range map[string]struct {
		there int
		says  string
	}{
		"a shorter stream": {5, ": the checkpoint is after 41, and the stream ends after 4;"},
		"no stream":        {0, ": the checkpoint is after 41, and the stream has no events;"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, client *eventstore.Client) {
				if c.there > 0 {
					write(t, client, 0, c.there)
				}
				var got seen
				store := listener.MemoryStore()
				require.NoError(t, store.Save(t.Context(), "l", eventstore.After(41)))
				cfg := listener.Config{Name: "l", Stream: "s", Store: store}
				l, err := listener.New(client, cfg, got.handle)
				require.NoError(t, err)
				started := time.Now()
				err = l.Run(t.Context())
				require.Equal(t, 10*time.Second, time.Since(started), "a follower may not have the latest events yet")
				var beyond *listener.BeyondEndError
				require.ErrorAs(t, err, &beyond)
				require.ErrorIs(t, err, listener.ErrBeyondEnd)
				require.Equal(t, eventstore.After(41), beyond.Checkpoint)
				require.ErrorContains(t, err, c.says)
				got.want(t, 0, 0)
				require.NoError(t, store.Save(t.Context(), "l", eventstore.Start))
				require.NoError(t, start(t, l)())
				got.want(t, 0, c.there)
			})
		})
	}
}

// Config.From may be past the end of the stream. A saved checkpoint may be so for less than 10 s, because a follower
// can be late.
func TestPastTheEndOnlyForAShortTime(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		var got seen
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", From: eventstore.After(6)}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(time.Minute)
		write(t, c, 5, 3)
		synctest.Wait()
		got.want(t, 7, 1)
		require.NoError(t, stop())

		store := listener.MemoryStore()
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(8)))
		got.numbers = nil
		l, err = listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, got.handle)
		require.NoError(t, err)
		stop = start(t, l)
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, l.Status().LastError, listener.ErrBeyondEnd)
		write(t, c, 8, 2)
		time.Sleep(time.Minute)
		got.want(t, 9, 1)
		require.NoError(t, stop())
	})
}

// The server restarts with an empty database while the listener runs.
func TestReplacedDatabaseIsNoticed(t *testing.T) {
	for _, stream := range []string{"s", eventstore.AllStreams} {
		for _, parallel := range []int{1, 4} {
			t.Run(fmt.Sprintf("%s parallel %d", stream, parallel), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					network := memnet.New()
					start := func() *server.Server {
						srv, err := server.Start(server.Config{TCP: "server:1113", HTTP: server.Off, Listen: func(n, addr string) (net.Listener, error) {
							return network.Listen(n, addr)
						}})
						require.NoError(t, err)
						return srv
					}
					srv := start()
					c, err := eventstore.Connect(t.Context(), "tcp://admin:changeit@server:1113", eventstore.WithDialer(network.Dial))
					require.NoError(t, err)
					defer func() { require.NoError(t, c.Close()) }()
					write(t, c, 0, 30)
					l, err := listener.New(c, listener.Config{Stream: stream, Parallel: parallel}, new(named).handle)
					require.NoError(t, err)
					done := make(chan error, 1)
					go func() { done <- l.Run(t.Context()) }()
					time.Sleep(time.Minute)
					require.NoError(t, srv.Close())
					srv = start()
					defer func() { require.NoError(t, srv.Close()) }()
					write(t, c, 0, 1)
					require.ErrorIs(t, <-done, listener.ErrBeyondEnd)
					require.ErrorIs(t, l.Status().LastError, listener.ErrBeyondEnd)
				})
			})
		}
	}
}
