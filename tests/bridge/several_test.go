package bridge_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

func on261(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	dialect := server.Dialect261()
	dialect.TLS = false
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, dialect)) })
}

// onSession runs a test on a server that has AppendSession and not AppendRecords.
func onSession(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	dialect := server.Dialect261()
	dialect.TLS, dialect.NoAppendRecords = false, true
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, dialect)) })
}

// onBothMethods runs a test with AppendRecords and with AppendSession.
func onBothMethods(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	t.Run("AppendRecords", func(t *testing.T) { on261(t, test) })
	t.Run("AppendSession", func(t *testing.T) { onSession(t, test) })
}

func part(stream string, expected es.ExpectedVersion, n int) es.StreamAppend {
	p := es.StreamAppend{Stream: stream, Expected: expected}
	for range n {
		p.Events = append(p.Events, es.JSONEvent("t", 1))
	}
	return p
}

func appendParts(t *testing.T, c *es.Client, parts ...es.StreamAppend) (numbers []es.ExpectedVersion, err error) {
	t.Helper()
	results, err := c.AppendStreams(t.Context(), parts)
	for _, r := range results {
		numbers = append(numbers, r.First, r.Last)
	}
	return numbers, err
}

type callNames []string

func (n *callNames) OnCallEnd(info es.CallEndInfo) { *n = append(*n, info.Command.String()) }

func TestAppendStreamsStoresAllOrNothing(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		ctx, calls := t.Context(), callNames{}
		c := connect(t, w.network, grpcTarget(w.server.HTTPURL()), es.WithHooks(&calls))
		write(t, w.grpc, "checked", 3)
		parts := []es.StreamAppend{part("a", es.NoStream, 2), part("checked", 2, 0), part("b", es.Any, 1)}
		for range 2 { // a whole repeat stores nothing
			results, err := c.AppendStreams(ctx, parts)
			require.NoError(t, err)
			last, err := w.grpc.ReadEvent(ctx, es.AllStreams, es.End)
			require.NoError(t, err)
			at := last.Position
			require.Equal(t, []es.WriteResult{{First: 0, Last: 1, Position: at}, {First: 2, Last: 2, Position: at}, {Position: at}}, results)
		}
		require.Equal(t, callNames{"AppendStreams", "AppendStreams"}, calls)
		_, err := appendParts(t, c, parts[2], part("new", es.Any, 1))
		require.ErrorContains(t, err, "already has some of the event IDs")

		_, err = c.HardDelete(ctx, "b", es.Any)
		require.NoError(t, err)
		_, err = appendParts(t, c, part("new", es.NoStream, 1), part("a", 0, 1), part("checked", es.NoStream, 0), part("b", es.Any, 1))
		require.ErrorIs(t, err, es.ErrStreamDeleted)
		require.False(t, es.MaybeApplied(err))
		var conflict *es.WrongExpectedVersionError
		require.ErrorAs(t, err, &conflict)
		require.Equal(t, es.WrongExpectedVersionError{Stream: "a", Expected: 0, Actual: 1}, *conflict)
		require.ErrorContains(t, err, `check "checked": wrong expected version: expected no events`)
		require.ErrorContains(t, err, `check "b": stream deleted`)
		_, err = c.LastEvent(ctx, "new")
		require.ErrorIs(t, err, es.ErrStreamNotFound)

		_, err = connect(t, w.network, grpcTarget(w.server.HTTPURL()), es.WithReadOnly()).AppendStreams(ctx, parts)
		require.ErrorIs(t, err, es.ErrReadOnly)
		_, err = c.AppendStreams(ctx, []es.StreamAppend{part("a", es.Any, 1), part("$closed", 0, 0)}, es.As("ops", "changeit"))
		require.ErrorIs(t, err, es.ErrAccessDenied)
		require.ErrorContains(t, err, "$closed")
	})
}

func TestAppendStreamsStaysBehindEarlierAppends(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		for range 20 {
			w.grpc.AppendAsync(t.Context(), "b", es.Any, events(1, 1))
		}
		_, err := appendParts(t, w.grpc, part("a", es.Any, 1), part("b", 19, 0))
		require.NoError(t, err)
	})
}

func TestAppendStreamsRefusesWhatTheServerWouldChange(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		with := func(events ...es.EventData) []es.StreamAppend {
			return []es.StreamAppend{{Stream: "a", Expected: es.Any, Events: events}}
		}
		metadata := func(text string) []es.StreamAppend { return with(es.EventData{Type: "t", Metadata: []byte(text)}) }
		twice := es.EventData{Type: "t", ID: uuid.New()}
		for says, parts := range map[string][]es.StreamAppend{
			`"case" and "CASE"`:                {part("case", es.Any, 1), part("CASE", es.Any, 1)},
			"repeated stream must have events": {part("a", es.Any, 1), part("a", 0, 0)},
			"Any checks nothing":               {part("a", es.Any, 1), part("b", es.Any, 0)},
			"no stream has an event":           {part("a", 0, 0)},
			"name is empty":                    {part("", 0, 1)},
			"links":                            with(es.EventData{Type: "$>"}),
			"duplicate event ID":               with(twice, twice),
			"JSON object":                      metadata(`[1]`),
			"in UTF-8":                         metadata("{\"a\":\"\xff\"}"),
			"9007199254740993":                 metadata(`{"a":[9007199254740993]}`),
			"1000000000000000":                 metadata(`{"a":1000000000000000}`),
			"0.12345678901234567891":           metadata(`{"a":0.12345678901234567891}`),
			"1e-999":                           metadata(`{"a":1e-999}`),
			"occurs twice":                     metadata(`{"a":{"b":1,"b":2}}`),
			"blank":                            metadata(`{" ":1}`),
			"is reserved by the server":        metadata(`{"$schema.name":"other"}`),
			"not valid Unicode":                metadata(`{"a":"\ud800"}`),
			"levels":                           metadata(strings.Repeat(`{"a":`, 21) + "1" + strings.Repeat("}", 21)),
		} {
			_, err := w.grpc.AppendStreams(t.Context(), parts)
			require.ErrorIs(t, err, es.ErrArgument, says)
			require.ErrorContains(t, err, says)
		}

		const kept = `{"z":[-1.50,0,1e3,999999999999999,null,true,{}],"a":"ä<\ud83d\ude00"`
		for text, n := kept+"}", 0; n < 2; n++ { // the second time with the keys of the server
			_, err := w.grpc.AppendStreams(t.Context(), metadata(text))
			require.NoError(t, err)
			e, err := w.grpc.LastEvent(t.Context(), "a")
			require.NoError(t, err)
			text = string(e.Event.Metadata)
			require.JSONEq(t, kept+`,"$schema.name":"t","$schema.format":"Bytes"}`, text)
		}
	})
}

func TestAppendStreamsNeedsOurClientAndANewServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, server.Dialect50())
		for _, c := range []*es.Client{w.tcp, w.grpc} {
			_, err := appendParts(t, c, part("a", es.Any, 1))
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "26.1")
			require.False(t, es.MaybeApplied(err))
		}
	})
	on261(t, func(t *testing.T, w *world) {
		request, err := tcpext.SeveralRequest([]messages.Append{{Stream: "a", Expected: -1, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}}})
		require.NoError(t, err)
		p := newPeer(t, w.network.Dial, hostOf(w.server.HTTPURL()))
		p.send(1, request)
		require.Equal(t, tcpext.Unsupported.Text("AppendStreams"), string(p.next(messages.BadRequest).Body))
	})
}

type flushing struct{ w http.ResponseWriter }

func (f flushing) Write(b []byte) (int, error) {
	n, err := f.w.Write(b)
	return n, errors.Join(err, http.NewResponseController(f.w).Flush())
}

// throughProxy returns a client whose appends to several streams go to fault, with their number from 1 on. store passes a
// call to the server and drops the reply. If fault returns nil, the server gets the call and replies.
func throughProxy(t *testing.T, w *world, fault func(n int64, store func()) *rpc.Status, opts ...es.Option) (*es.Client, *atomic.Int64) {
	t.Helper()
	calls := new(atomic.Int64)
	return intercepted(t, w, func(method string, _ scriptedCall, store func()) *rpc.Status {
		if method != "AppendRecords" && method != "AppendSession" {
			return nil
		}
		return fault(calls.Add(1), store)
	}, opts...), calls
}

// intercepted is throughProxy for the calls of all methods.
func intercepted(t *testing.T, w *world, serve func(method string, c scriptedCall, store func()) *rpc.Status, opts ...es.Option) *es.Client {
	t.Helper()
	n := memnet.New()
	upstream := &http.Transport{DialContext: w.network.Dial, Protocols: new(http.Protocols)}
	upstream.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(upstream.CloseIdleConnections)
	serveHTTP(t, n, true, func(out http.ResponseWriter, r *http.Request) {
		passed := r.Clone(r.Context())
		pass := func(to io.Writer) *rpc.Status {
			passed.RequestURI, passed.URL.Scheme, passed.URL.Host = "", "http", hostOf(w.server.HTTPURL())
			reply, err := upstream.RoundTrip(passed)
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			defer func() { _ = reply.Body.Close() }()
			_, _ = io.Copy(to, reply.Body)
			reply.Header.Del("Content-Length") // a trailer cannot have these
			reply.Header.Del("Content-Type")
			return cmp.Or(rpc.ReadStatus(reply.Header), rpc.ReadStatus(reply.Trailer), new(rpc.Status))
		}
		out.Header().Set("Content-Type", rpc.ContentType)
		status := serve(path.Base(r.URL.Path), scriptedCall{r, out}, func() { _ = pass(io.Discard) })
		if status == nil {
			status = pass(flushing{out})
		}
		status.Write(out.Header(), http.TrailerPrefix)
	})
	return connect(t, n, scriptedTarget, append(opts, es.WithMaxAttempts(3))...)
}

// A new leader would store a repeat with Any again. So the client must not send one for an append that is stored.
func TestAppendStreamsAfterALostReply(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func() *rpc.Status{
		"lost":      func() *rpc.Status { panic(http.ErrAbortHandler) },
		"timeout":   func() *rpc.Status { return rpc.NewStatus(rpc.DeadlineExceeded, "timeout") },
		"resigning": func() *rpc.Status { return rpc.NewStatus(rpc.Unavailable, "not ready") },
	} {
		for _, stored := range []bool{true, false} {
			on261(t, func(t *testing.T, w *world) {
				write(t, w.grpc, "a", 1)
				write(t, w.grpc, "b", 1)
				c, calls := throughProxy(t, w, func(n int64, store func()) *rpc.Status {
					if n > 1 {
						return nil
					}
					if stored {
						store()
						write(t, w.grpc, "checked", 1) // a repeat would be a conflict
						write(t, w.grpc, "a", 1)
					}
					return end()
				})
				numbers, err := appendParts(t, c, part("checked", es.NoStream, 0), part("a", es.Any, 2), part("b", 0, 1), part("c", es.Any, 1))
				require.NoError(t, err, name)
				require.Equal(t, []es.ExpectedVersion{-1, -1, 1, 2, 1, 1, 0, 0}, numbers, name)
				require.Equal(t, stored, calls.Load() == 1, name)
			})
		}
	}
}

func TestAppendStreamsWithAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	timeout := rpc.NewStatus(rpc.DeadlineExceeded, "timeout")
	onBothMethods(t, func(t *testing.T, w *world) { // the stream does not show whether it is stored
		c, calls := throughProxy(t, w, func(_ int64, store func()) *rpc.Status {
			store()
			_, _ = w.grpc.Delete(context.Background(), "a", es.Any)
			return timeout
		})
		_, err := appendParts(t, c, part("a", es.Any, 1))
		require.True(t, es.MaybeApplied(err), err)
		require.ErrorContains(t, err, "cannot decide")
		require.EqualValues(t, 1, calls.Load())
	})
	onBothMethods(t, func(t *testing.T, w *world) { // another writer was first
		c, _ := throughProxy(t, w, func(n int64, _ func()) *rpc.Status {
			if n > 1 {
				return nil
			}
			write(t, w.grpc, "a", 1)
			return timeout
		})
		_, err := appendParts(t, c, part("a", es.NoStream, 1))
		require.ErrorIs(t, err, es.ErrWrongExpectedVersion)
		require.False(t, es.MaybeApplied(err))
	})
	onBothMethods(t, func(t *testing.T, w *world) {
		c, calls := throughProxy(t, w, func(int64, func()) *rpc.Status { return timeout })
		_, err := appendParts(t, c, part("a", es.Any, 1))
		require.ErrorIs(t, err, es.ErrRetriesExhausted)
		require.EqualValues(t, 3, calls.Load())
		require.True(t, es.MaybeApplied(err))
	})
	onBothMethods(t, func(t *testing.T, w *world) {
		c, calls := throughProxy(t, w, func(int64, func()) *rpc.Status { return rpc.NewStatus(rpc.Unknown, "Exception was thrown by handler.") })
		_, err := appendParts(t, c, part("a", es.Any, 1))
		require.True(t, es.MaybeApplied(err), err)
		require.EqualValues(t, 1, calls.Load())
	})
}

// beforeAppend calls a function before each attempt of AppendStreams.
type beforeAppend func()

func (f beforeAppend) OnCallStart(info es.CallStartInfo) {
	if info.Command == tcpext.AppendStreams {
		f()
	}
}

// The node of a new connection may have what the search on the old one has not found.
func TestAppendStreamsSearchesAgainOnANewConnection(t *testing.T) {
	t.Parallel()
	onBothMethods(t, func(t *testing.T, w *world) {
		parts, attempts, calls := []es.StreamAppend{part("a", es.Any, 1)}, 0, new(atomic.Int64)
		p := w.proxy(t, grpcproxy.Limits{})
		p.OnCall(func(c *grpcproxy.Call) {
			if strings.HasPrefix(c.Method, "StreamsService/Append") {
				calls.Add(1)
				c.End(http.StatusGatewayTimeout)
			}
		})
		c := behind(t, p, es.WithHooks(beforeAppend(func() {
			if attempts++; attempts == 2 {
				_, err := appendParts(t, w.grpc, parts...)
				require.NoError(t, err)
				p.Crash()
				time.Sleep(time.Second)
			}
		})))
		_, err := appendParts(t, c, parts...)
		require.NoError(t, err)
		require.EqualValues(t, 1, calls.Load())
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

func TestAppendStreamsFollowsTheLeader(t *testing.T) { testFollowsTheLeader(t, false) }

func TestAppendSessionFollowsTheLeader(t *testing.T) { testFollowsTheLeader(t, true) }

func testFollowsTheLeader(t *testing.T, noAppendRecords bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n, dialect := memnet.New(), server.Dialect261()
		dialect.TLS, dialect.NoAppendRecords = false, noAppendRecords
		nodes, err := server.StartCluster(3, server.Config{Listen: n.Listen, Dialect: dialect})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, nodes.Close()) })
		require.NoError(t, nodes.WaitReady(t.Context()))
		c := connect(t, n, grpcTarget(nodes.URL())+"&nodePreference=follower", es.WithMaxAttempts(100))
		for i := range es.ExpectedVersion(3) {
			if i == 2 {
				leader, _ := nodes.Leader()
				require.NoError(t, nodes.Kill(leader))
			}
			numbers, err := appendParts(t, c, part("a", es.Any, 1), part("b", es.Any, 1))
			require.NoError(t, err)
			require.Equal(t, []es.ExpectedVersion{i, i, i, i}, numbers)
		}
	})
}

func TestAppendStreamsRefusesWhatIsTooLarge(t *testing.T) {
	testenv.FullLaneOnly(t)
	on261(t, func(t *testing.T, w *world) {
		large := []es.EventData{{Type: "t", Data: make([]byte, 16<<20-10_010)}}
		_, err := w.grpc.AppendStreams(t.Context(), []es.StreamAppend{{Stream: "a", Expected: es.Any, Events: large}})
		require.ErrorIs(t, err, es.ErrTooLarge)
		half := es.EventData{Type: "t", Data: make([]byte, 15_000_000)}
		_, err = w.grpc.AppendStreams(t.Context(), []es.StreamAppend{{Stream: "a", Expected: es.Any, Events: []es.EventData{half, half}}})
		require.ErrorIs(t, err, es.ErrTooLarge, "a real server fails above 30,000,000 bytes")
		require.False(t, es.MaybeApplied(err))
		_, err = appendParts(t, w.grpc, part("a", es.Any, 10_001))
		require.ErrorIs(t, err, es.ErrTooLarge)
		require.False(t, es.MaybeApplied(err))
	})
}
