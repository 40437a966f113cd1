package client_test

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// stage is a server for one public call. The stream "live" has three events and an ACL, and "deleted" is soft-deleted.
type stage struct {
	*eventstore.Client
	last eventstore.Position // of the last event of "live"
	tx   int64               // the ID of an open transaction, over TCP
}

// publicCall is a row of the table that runs every public call against Shutdown.
type publicCall struct {
	name string // begins with the name of the method
	op   string // OpError.Op
	only string // the protocol that it needs, if any
	do   func(context.Context, *stage) error
}

func firstError(events func(func(eventstore.ResolvedEvent, error) bool)) error {
	for _, err := range events {
		return err
	}
	return eventstore.ErrEventNotFound
}

var publicCalls = []publicCall{
	{name: "Append", op: "append", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.Append(ctx, "live", 2, numbered(2)))
	}},
	{name: "AppendOne", op: "append", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.AppendOne(ctx, "live", 2, numbered(1)[0]))
	}},
	{name: "AppendAsync", op: "append", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.AppendAsync(ctx, "live", 2, numbered(1)).Wait(ctx))
	}},
	{name: "AppendStreams", op: "append to streams", only: "gRPC", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.AppendStreams(ctx, []eventstore.StreamAppend{{Stream: "live", Expected: 2, Events: numbered(1)}}))
	}},
	{name: "Authenticate", op: "authenticate", do: func(ctx context.Context, s *stage) error { return s.Authenticate(ctx) }},
	{name: "Call", op: "call Ping", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.Call(ctx, messages.Raw(messages.Ping, nil)))
	}},
	{name: "Delete", op: "delete", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.Delete(ctx, "live", 2, eventstore.DropACL()))
	}},
	{name: "HardDelete", op: "hard delete", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.HardDelete(ctx, "live", 2))
	}},
	{name: "LastEvent", op: "read event", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.LastEvent(ctx, "live"))
	}},
	{name: "Metadata", op: "read metadata", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.Metadata(ctx, "live"))
	}},
	{name: "Ping", op: "ping", do: func(ctx context.Context, s *stage) error { return s.Ping(ctx) }},
	{name: "ReadAll", op: "read", do: func(ctx context.Context, s *stage) error {
		return firstError(s.ReadAll(ctx, eventstore.Start))
	}},
	{name: "ReadEvent", op: "read event", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ReadEvent(ctx, "live", eventstore.At(1)))
	}},
	{name: "ReadEvent with a filter", op: "read event", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ReadEvent(ctx, eventstore.AllStreams, eventstore.Start, eventstore.StreamPrefix("live")))
	}},
	{name: "ReadPage", op: "read", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ReadPage(ctx, "live", eventstore.Start, 10))
	}},
	{name: "ReadPage with a filter", op: "read", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ReadPage(ctx, eventstore.AllStreams, eventstore.Start, 1, eventstore.StreamPrefix("live")))
	}},
	{name: "ReadPage backward from a position", op: "read", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ReadPage(ctx, eventstore.AllStreams, eventstore.AtPosition(s.last), 2, eventstore.Backward()))
	}},
	{name: "ReadStream", op: "read", do: func(ctx context.Context, s *stage) error {
		return firstError(s.ReadStream(ctx, "live", eventstore.Start))
	}},
	{name: "Scavenge", op: "scavenge", do: func(ctx context.Context, s *stage) error { return errorOf(s.Scavenge(ctx)) }},
	{name: "SetMetadata", op: "set metadata", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.SetMetadata(ctx, "live", eventstore.Any, eventstore.StreamMetadata{MaxCount: 5}))
	}},
	{name: "SetRawMetadata", op: "set metadata", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.SetRawMetadata(ctx, "live", eventstore.Any, []byte("{}")))
	}},
	{name: "SetSystemSettings", op: "set settings", do: func(ctx context.Context, s *stage) error {
		return s.SetSystemSettings(ctx, eventstore.SystemSettings{SystemStreams: &eventstore.ACL{}})
	}},
	{name: "StartTransaction", op: "start transaction", only: "TCP", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.StartTransaction(ctx, "live", 2))
	}},
	{name: "StreamExists", op: "read", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.StreamExists(ctx, "live"))
	}},
	{name: "SystemSettings", op: "read settings", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.SystemSettings(ctx))
	}},
	{name: "TruncateBefore", op: "truncate", do: func(ctx context.Context, s *stage) error {
		return s.TruncateBefore(ctx, "live", 1)
	}},
	{name: "Undelete", op: "undelete", do: func(ctx context.Context, s *stage) error { return s.Undelete(ctx, "deleted") }},
	{name: "Write", op: "write to transaction", only: "TCP", do: func(ctx context.Context, s *stage) error {
		return s.ContinueTransaction(s.tx).Write(ctx, numbered(1))
	}},
	{name: "Commit", op: "commit transaction", only: "TCP", do: func(ctx context.Context, s *stage) error {
		return errorOf(s.ContinueTransaction(s.tx).Commit(ctx))
	}},
}

func TestTheTableHasEveryPublicCall(t *testing.T) {
	sendsNothing := []string{"Shutdown", "Watch"}

	for _, receiver := range []reflect.Type{reflect.TypeFor[*eventstore.Client](), reflect.TypeFor[*eventstore.Transaction]()} {
		for method := range receiver.Methods() {
			takesContext := method.Type.NumIn() > 1 && method.Type.In(1) == reflect.TypeFor[context.Context]()
			if takesContext && !slices.Contains(sendsNothing, method.Name) {
				isRow := func(c publicCall) bool { return strings.Fields(c.name)[0] == method.Name }
				assert.True(t, slices.ContainsFunc(publicCalls, isRow), "add %s to publicCalls", method.Name)
			}
		}
	}
}

// forEachPublicCall runs test with each protocol that a call has. connect sets a new stage, whose client has room for
// one call and one byte.
func forEachPublicCall(t *testing.T, test func(t *testing.T, call publicCall, connect func(*requestHook) *stage)) {
	t.Helper()
	for protocol, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory(), eventstoretest.ForceEmbedded()},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		for _, call := range publicCalls {
			if call.only != "" && call.only != protocol {
				continue
			}
			t.Run(protocol+"/"+call.name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					test(t, call, func(hook *requestHook) *stage { return setStage(t, eventstoretest.Run(t, opts...), hook, call) })
				})
			})
		}
	}
}

func setStage(t *testing.T, srv *eventstoretest.Server, hook *requestHook, call publicCall) *stage {
	t.Helper()
	g := &guarded{Client: srv.Client(t), t: t}
	g.fill("deleted", `{}`)
	require.NoError(t, errorOf(g.Delete(t.Context(), "deleted", 2)))
	g.fill("live", `{"$acl":{"$r":"hr"}}`)
	written, err := g.AppendOne(t.Context(), "other", eventstore.NoStream, numbered(1)[0])
	require.NoError(t, err)

	s := &stage{last: written.Position}
	if call.only == "TCP" {
		tx, err := g.StartTransaction(t.Context(), "live", 2)
		require.NoError(t, err)
		s.tx = tx.ID()
	}
	s.Client = srv.Client(t, eventstore.WithHooks(hook), eventstore.WithMaxInFlight(1), eventstore.WithMaxInFlightBytes(1))
	return s
}

// beginShutdown returns once Shutdown has done all that it can do without waiting.
func beginShutdown(t *testing.T, c *eventstore.Client, running *sync.WaitGroup) {
	t.Helper()
	running.Go(func() { assert.NoError(t, c.Shutdown(t.Context())) })
	time.Sleep(time.Millisecond)
}

func TestShutdownBeforeAnyRequestLetsItsCallFinish(t *testing.T) {
	forEachPublicCall(t, func(t *testing.T, call publicCall, connect func(*requestHook) *stage) {
		for at, requests := int64(1), int64(1); at <= requests; at++ {
			var running sync.WaitGroup
			hook := new(requestHook)
			s := connect(hook)
			hook.before = func(request int64) {
				assert.EqualValues(t, 1, s.Stats().InFlight)
				if request == at {
					beginShutdown(t, s.Client, &running)
				}
			}

			require.NoError(t, call.do(t.Context(), s), "Shutdown began before request %d", at)
			running.Wait()
			require.Equal(t, eventstore.Closed, s.State().Phase)
			requests = hook.count.Load()
		}
	})
}

// A slow append has the only slot and all bytes.
func TestShutdownFinishesWaitingCallsAndRejectsNewOnes(t *testing.T) {
	forEachPublicCall(t, func(t *testing.T, call publicCall, connect func(*requestHook) *stage) {
		s := connect(&requestHook{before: func(request int64) {
			if request == 1 {
				time.Sleep(time.Second)
			}
		}})

		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, errorOf(s.Append(t.Context(), "slow", eventstore.Any, numbered(1)))) })
		time.Sleep(time.Millisecond)
		running.Go(func() { assert.NoError(t, call.do(t.Context(), s), "the call that was waiting") })
		time.Sleep(time.Millisecond)
		beginShutdown(t, s.Client, &running)

		var rejection *eventstore.OpError
		require.ErrorAs(t, call.do(t.Context(), s), &rejection)
		require.Equal(t, eventstore.OpError{Op: call.op, Stream: rejection.Stream, Err: eventstore.ErrClosed}, *rejection)

		running.Wait()
		require.Zero(t, s.Stats().InFlight)
		require.Zero(t, s.Stats().InFlightBytes)
	})
}
