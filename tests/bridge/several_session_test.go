package bridge_test

import (
	"errors"
	"net"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

// featuresOf returns the reply to GetSupportedMethods of a node with methods for several streams.
func featuresOf(version string, methods ...string) *rpcpb.Features {
	features := &rpcpb.Features{Version: version}
	for _, m := range methods {
		features.Methods = append(features.Methods, &rpcpb.Features_Method{Service: "kurrentdb.protocol.v2.streams.streamsservice", Name: strings.ToLower(m)})
	}
	return features
}

var (
	features260 = featuresOf("26.0.2", "AppendSession")
	features261 = featuresOf("26.1.0", "AppendSession", "AppendRecords")
)

func checkOnly() []es.StreamAppend {
	return []es.StreamAppend{part("a", es.Any, 1), part("checked", es.NoStream, 0)}
}

func TestAppendSessionStoresAllOrNothing(t *testing.T) {
	t.Parallel()
	onSession(t, func(t *testing.T, w *world) {
		ctx, c := t.Context(), w.grpc
		parts := []es.StreamAppend{part("a", es.NoStream, 2), part("a", es.Any, 1), part("b", es.Any, 1)}
		parts[2].Events[0].Metadata = []byte(`{"z":[1,null],"a":{"b":"ä"}}`)
		for range 2 { // a whole repeat stores nothing
			results, err := c.AppendStreams(ctx, parts)
			require.NoError(t, err)
			last, err := c.ReadEvent(ctx, es.AllStreams, es.End)
			require.NoError(t, err)
			at := last.Position
			require.Equal(t, []es.WriteResult{{First: 0, Last: 1, Position: at}, {First: 2, Last: 2, Position: at}, {Position: at}}, results)
			require.JSONEq(t, `{"z":[1,null],"a":{"b":"ä"},"$schema.name":"t","$schema.format":"Json"}`, string(last.Event.Metadata))
		}
		_, err := appendParts(t, c, parts[2], part("new", es.Any, 1))
		require.ErrorContains(t, err, "already has some of the event IDs")

		_, err = appendParts(t, c, part("new", es.NoStream, 1), part("a", 0, 1), part("b", 5, 1))
		var conflict *es.WrongExpectedVersionError
		require.ErrorAs(t, err, &conflict)
		require.Equal(t, es.WrongExpectedVersionError{Stream: "a", Expected: 0, Actual: 2}, *conflict)
		require.False(t, es.MaybeApplied(err))

		_, err = c.Delete(ctx, "a", es.Any)
		require.NoError(t, err)
		_, err = c.HardDelete(ctx, "b", es.Any)
		require.NoError(t, err)
		for _, deleted := range []es.StreamAppend{part("a", es.StreamExists, 1), part("b", es.Any, 1)} {
			_, err = appendParts(t, c, part("new", es.NoStream, 1), deleted)
			require.ErrorIs(t, err, es.ErrStreamDeleted)
			require.ErrorContains(t, err, `check "`+deleted.Stream+`"`)
			require.False(t, es.MaybeApplied(err))
		}
		_, err = c.AppendStreams(ctx, []es.StreamAppend{part("new", es.Any, 1), part("$closed", es.Any, 1)}, es.As("ops", "changeit"))
		require.ErrorIs(t, err, es.ErrAccessDenied)
		_, err = appendParts(t, c, part("new", es.Any, 10_001))
		require.ErrorIs(t, err, es.ErrTooLarge)
		requireLog(t, c, parts...)
	})
}

// No expected version is ignored: either the server checks it, or the call fails.
func TestAppendStreamsSendsOnlyWhatTheServerCanDo(t *testing.T) {
	t.Parallel()
	requests := map[string]func() []es.StreamAppend{
		"plain": func() []es.StreamAppend { return []es.StreamAppend{part("a", es.Any, 1), part("b", es.Any, 1)} },
		"check": checkOnly,
		"A, B, A": func() []es.StreamAppend {
			return []es.StreamAppend{part("a", es.Any, 1), part("b", es.Any, 1), part("a", es.Any, 1)}
		},
		"type": func() []es.StreamAppend {
			return []es.StreamAppend{{Stream: "a", Expected: es.Any, Events: []es.EventData{{Type: "größe"}}}}
		},
	}
	old := map[string]string{"plain": "before 25.1.1", "check": "before 25.1.1", "A, B, A": "before 25.1.1", "type": "before 25.1.1"}
	session := map[string]string{"check": `no events, such as "checked"`, "A, B, A": `"a" before and after`, "type": `"größe"`}
	for _, node := range []struct {
		features *rpcpb.Features
		method   string
		refused  map[string]string
	}{
		{featuresOf("25.0.1"), "", old},
		{featuresOf("25.1.0", "AppendSession"), "", old},
		{featuresOf("25.1.1", "AppendSession"), "AppendSession", session},
		{features260, "AppendSession", session},
		{featuresOf("26.0.3", "AppendSession", "AppendRecords"), "AppendRecords", map[string]string{"type": `"größe"`}},
		{features261, "AppendRecords", nil},
	} {
		t.Run(node.features.GetVersion(), func(t *testing.T) {
			on261(t, func(t *testing.T, w *world) {
				called := make(chan string, 10)
				c := intercepted(t, w, func(method string, c scriptedCall, _ func()) *rpc.Status {
					if method == "GetSupportedMethods" {
						c.send(node.features)
						return new(rpc.Status)
					}
					if strings.HasPrefix(method, "Append") {
						called <- method
					}
					return nil
				})
				for name, parts := range requests {
					_, err := appendParts(t, c, parts()...)
					if says := node.refused[name]; says != "" {
						require.ErrorIs(t, err, errors.ErrUnsupported, name)
						require.ErrorContains(t, err, says)
						require.False(t, es.MaybeApplied(err))
					} else {
						require.NoError(t, err, name)
						require.Equal(t, node.method, <-called)
					}
					require.Empty(t, called, name)
				}
			})
		})
	}
}

// An append to several streams is stored once. The client loses a reply, and its next connection has a node with other
// features.
func TestAppendStreamsAfterALostReplyDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	plain := func() []es.StreamAppend { return []es.StreamAppend{part("a", es.Any, 2), part("b", es.NoStream, 1)} }
	for name, c := range map[string]struct {
		before, after *rpcpb.Features
		parts         func() []es.StreamAppend
		repeat        string // the method for an append that was not stored
	}{
		"26.0 to 26.0":             {features260, features260, plain, "AppendSession"},
		"26.0 to 26.1":             {features260, features261, plain, "AppendRecords"},
		"26.1 to 26.0":             {features261, features260, plain, "AppendSession"},
		"26.1 to 26.0 with checks": {features261, features260, checkOnly, ""},
	} {
		for _, stored := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				on261(t, func(t *testing.T, w *world) {
					var moved atomic.Bool
					repeats := make(chan string, 10)
					client := intercepted(t, w, func(method string, call scriptedCall, store func()) *rpc.Status {
						switch {
						case method == "GetSupportedMethods":
							call.send(map[bool]*rpcpb.Features{false: c.before, true: c.after}[moved.Load()])
							return new(rpc.Status)
						case !strings.HasPrefix(method, "Append"):
						case moved.Swap(true):
							repeats <- method
						default:
							if stored {
								store()
							}
							_ = call.Context().Value(socketKey{}).(net.Conn).Close()
							panic(http.ErrAbortHandler)
						}
						return nil
					})
					parts := c.parts()
					_, err := appendParts(t, client, parts...)
					require.EqualValues(t, 1, client.Stats().Reconnects)
					switch {
					case stored:
						require.NoError(t, err)
					case c.repeat != "":
						require.NoError(t, err)
						require.Equal(t, c.repeat, <-repeats)
					default:
						require.ErrorIs(t, err, errors.ErrUnsupported)
						require.True(t, es.MaybeApplied(err), "the first attempt may still be stored")
						parts = nil
					}
					require.Empty(t, repeats)
					requireLog(t, w.grpc, parts...)
				})
			})
		}
	}
}

// The connection to a proxy can outlive the node behind it.
func TestAppendStreamsNoticesAnotherVersionBehindAProxy(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		var updated atomic.Bool
		c := intercepted(t, w, func(method string, c scriptedCall, _ func()) *rpc.Status {
			switch {
			case updated.Load():
			case method == "GetSupportedMethods":
				c.send(features260)
				return new(rpc.Status)
			case method == "AppendRecords":
				return rpc.NewStatus(rpc.Unimplemented, "Method is unimplemented.")
			}
			return nil
		})
		first, second := checkOnly(), part("b", es.Any, 1)
		_, err := appendParts(t, c, first...)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		updated.Store(true)
		_, err = appendParts(t, c, first...)
		require.NoError(t, err)
		updated.Store(false)
		_, err = appendParts(t, c, second)
		require.NoError(t, err)
		require.Zero(t, c.Stats().Reconnects)
		requireLog(t, w.grpc, first[0], second)
	})
}

func TestAppendStreamsUsesTheFeaturesOfTheLeader(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		host, port, err := net.SplitHostPort(hostOf(w.server.HTTPURL()))
		require.NoError(t, err)
		var resigned atomic.Bool
		serveHTTP(t, w.network, true, func(out http.ResponseWriter, r *http.Request) {
			out.Header().Set("Content-Type", rpc.ContentType)
			c, status := scriptedCall{r, out}, new(rpc.Status)
			switch {
			case path.Base(r.URL.Path) == "GetSupportedMethods":
				c.send(features260)
			case r.URL.Path == rpc.MethodGossip:
				c.send(&rpcpb.Gossip{})
			case resigned.Load():
				status = rpc.NewStatus(rpc.NotFound, "Leader info available", "exception", "not-leader", "leader-endpoint-host", host, "leader-endpoint-port", port)
			default:
				c.send(notFound)
			}
			status.Write(out.Header(), http.TrailerPrefix)
		})
		c, parts := connect(t, w.network, scriptedTarget), checkOnly()
		_, err = appendParts(t, c, parts...)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		resigned.Store(true)
		_, err = appendParts(t, c, parts...)
		require.NoError(t, err)
		requireLog(t, w.grpc, parts...)
	})
}

// sessionNode returns a client of a node of 26.0.2 that serves AppendSession with a function.
func sessionNode(t *testing.T, serve func(scriptedCall) *rpc.Status) *es.Client {
	t.Helper()
	return connect(t, startScripted(t, "", script{
		"GetSupportedMethods": func(c scriptedCall) *rpc.Status { c.send(features260); return nil },
		"AppendSession":       serve,
	}), scriptedTarget, es.WithMaxAttempts(2))
}

// These replies follow the source of 25.1 and 26.0.2. The recordings of 26.1.0 have none like them.
func TestAppendSessionWithAnInternalError(t *testing.T) {
	t.Parallel()
	const prefix = "An internal server error occurred. Please contact support if the problem persists.\nAppendSession "
	for text, isConflict := range map[string]bool{
		"failed to map error: Index was outside the bounds of the array.":    true,
		"failed to map response: Index was outside the bounds of the array.": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := sessionNode(t, func(scriptedCall) *rpc.Status {
				s := rpc.NewStatus(rpc.Internal, prefix+text)
				s.Details = append(s.Details, detail("google.rpc.ErrorInfo", &rpcpb.ErrorReason{Reason: "SERVER_MALFUNCTION"}))
				return s
			})
			_, err := appendParts(t, c, part("a", es.Any, 1), part("b", es.Any, 1))
			require.Equal(t, isConflict, errors.Is(err, es.ErrWrongExpectedVersion), err)
			require.Equal(t, isConflict, strings.Contains(err.Error(), "already has some of the event IDs"), err)
			require.Equal(t, !isConflict, es.MaybeApplied(err), err)
		})
	}
}
