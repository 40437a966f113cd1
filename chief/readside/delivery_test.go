package readside_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/listener"
)

// web starts an HTTP server in memory, which also speaks HTTP/2 without TLS.
func web(t *testing.T, h http.HandlerFunc) *bufconn.Listener {
	t.Helper()
	l := bufconn.Listen(1 << 16)
	s := &http.Server{Handler: h, Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return l
}

func overHTTP(t *testing.T, h http.HandlerFunc) readside.Handler {
	t.Helper()
	l := web(t, h)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) }}
	t.Cleanup(transport.CloseIdleConnections)
	handler, err := chief.HTTPReader("http://127.0.0.1", &http.Client{Transport: transport})
	require.NoError(t, err)
	return handler
}

func overGRPC(t *testing.T, h func(context.Context) error) readside.Handler {
	t.Helper()
	return readside.RemoteHandler(serve(t, func(s *grpc.Server) {
		cospb.RegisterReadSideHandlerServiceServer(s, application{handle: func(ctx context.Context, _ *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
			return &cospb.HandleReadSideResponse{Successful: true}, h(ctx)
		}})
	}))
}

func TestEachEntityIDReachesTheHandlers(t *testing.T) {
	headers := map[string]string{
		"müller": "m?ller", "a\tb\r\n\x00\x7f": "a?b????", " a b ": "?a b?", " ": "?", `1@"a"/<b>`: `1@"a"/<b>`,
		strings.Repeat("\U0001F600", 255): strings.Repeat("?", 255),
	}
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var want []string
		for id, header := range headers {
			events(t, client, 1, id)
			want = append(want, header, header)
		}
		var mu sync.Mutex
		var got []string
		record := func(header string) {
			mu.Lock()
			defer mu.Unlock()
			got = append(got, header)
		}
		late := received{fail: func(string) error { return errRejected }}
		p := start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{
			{ID: "grpc", Handler: overGRPC(t, func(ctx context.Context) error {
				record(metadata.ValueFromIncomingContext(ctx, "x-cos-entity-id")[0])
				return nil
			})},
			{ID: "http", Handler: overHTTP(t, func(w http.ResponseWriter, r *http.Request) {
				record(r.Header.Get("X-Cos-Entity-Id"))
				_, _ = io.WriteString(w, `{"successful":true}`)
			})},
			{ID: "late", Handler: late.handle, OnFailure: readside.Skip},
		}})
		time.Sleep(time.Second)
		late.setFail(nil)
		_, _, err := p.Replay(t.Context(), "late")
		require.NoError(t, err)
		for id := range headers {
			late.until(t, id, 1)
		}
		mu.Lock()
		defer mu.Unlock()
		require.ElementsMatch(t, want, got)
	})
}

func TestAnEventWithoutATypeReachesTheHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		data, err := proto.Marshal(&chiefpb.StoredEvent{Event: &anypb.Any{Value: []byte{1}}, Format: 1})
		require.NoError(t, err)
		_, err = client.AppendOne(t.Context(), "bank-ann", eventstore.Any, eventstore.EventData{Type: "event", Data: data})
		require.NoError(t, err)
		var got received
		start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		got.until(t, "ann", 1)
	})
}

// reply returns an HTTP handler with a fixed reply. headers are names and values.
func reply(code int, body string, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	}
}

// expectsTLS replies as a Go server with TLS does to a request without it.
func expectsTLS(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		_, _ = io.WriteString(conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
		_ = conn.Close()
	}
}

// redirect sends a request on to another handler.
func redirect(code int, to http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/other" {
			to(w, r)
		} else {
			http.Redirect(w, r, "/other", code)
		}
	}
}

type nilError struct{ text string }

func (e *nilError) Error() string { return e.text }

// outcome is what a shard with the policy Skip does with an event.
type outcome int

const (
	handled outcome = iota
	skipped
	waits
)

// statusError has methods that panic for a nil pointer.
type statusError struct{ text string }

func (e *statusError) Error() string              { return e.text }
func (e *statusError) GRPCStatus() *status.Status { return status.New(codes.InvalidArgument, e.text) }

func TestAPolicyAppliesOnlyToARejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sides []readside.Side
		want := make(map[string]outcome)
		add := func(o outcome, name string, h readside.Handler) {
			id := fmt.Sprint(name, "-", len(sides))
			sides, want[id] = append(sides, readside.Side{ID: id, Handler: h, OnFailure: readside.Skip, Timeout: 100 * time.Millisecond}), o
		}
		const success = `{"successful":true}`
		for o, replies := range map[outcome][]http.HandlerFunc{
			handled: {
				reply(200, `{"successful":"true"}`), reply(200, `{"successful":1}`), reply(200, "\uFEFF"+success+"\r\n"),
				redirect(307, reply(200, success)),
			},
			skipped: {
				reply(200, `{"successful":false}`), reply(200, `{"successful":"false"}`), reply(200, `{"successful":0}`), reply(200, `{}`),
				reply(400, "no"), reply(409, ""), reply(412, "no"), reply(422, "no"), reply(500, "no such table"),
			},
			waits: {
				reply(200, ""), reply(200, "OK"), reply(200, "null"), reply(200, `{"status":"ok"}`), reply(200, "<html>"), reply(202, success),
				reply(401, "no"), reply(403, "no"), reply(404, "no"), reply(408, ""), reply(413, "no"), reply(429, "no"),
				reply(502, "no"), reply(503, ""), reply(504, "no"), reply(500, "\n<html>", "Content-Type", "text/plain"),
				reply(400, "no", "Content-Type", "text/html"), redirect(302, reply(200, success)), redirect(307, reply(400, "no")),
				reply(500, ""), reply(500, "Internal Server Error\n"), reply(500, `{"message": "Internal server error"}`),
				reply(400, ""), reply(400, "400 Bad Request: missing required Host header"), expectsTLS,
			},
		} {
			for i, h := range replies {
				add(o, fmt.Sprint("http-", i), overHTTP(t, h))
			}
		}
		for o, all := range map[outcome][]codes.Code{
			skipped: {codes.Unknown, codes.Internal, codes.InvalidArgument, codes.FailedPrecondition},
			waits: {
				codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted, codes.Unimplemented,
				codes.Unauthenticated, codes.PermissionDenied,
			},
		} {
			for _, code := range all {
				add(o, code.String(), overGRPC(t, func(context.Context) error { return status.Error(code, "no") }))
			}
		}
		add(skipped, "after-headers", overGRPC(t, func(ctx context.Context) error { return errors.Join(grpc.SendHeader(ctx, nil), errRejected) }))
		for _, proxy := range []http.HandlerFunc{
			reply(200, "<html>"), reply(302, ""), reply(400, "no"), reply(500, "no"), reply(200, "", "Content-Type", "application/grpc"),
			func(w http.ResponseWriter, _ *http.Request) { // the reply breaks off
				w.Header().Set("Content-Type", "application/grpc")
				_ = http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			},
		} {
			l := web(t, func(w http.ResponseWriter, r *http.Request) {
				proxy(w, r)
				_ = http.NewResponseController(w).Flush()
			})
			conn, err := grpc.NewClient("passthrough:memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, conn.Close()) })
			add(waits, "grpc-proxy", readside.RemoteHandler(conn))
		}
		add(waits, "slow", func(ctx context.Context, _ *chiefpb.HandleReadSideRequest) error { <-ctx.Done(); return errRejected })
		add(skipped, "panic", func(context.Context, *chiefpb.HandleReadSideRequest) error { panic(context.Canceled) })
		var noStatus *statusError
		add(skipped, "nil-status", func(context.Context, *chiefpb.HandleReadSideRequest) error {
			return fmt.Errorf("refused: %w", noStatus)
		})
		add(waits, "nil-status", func(context.Context, *chiefpb.HandleReadSideRequest) error {
			return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, noStatus)
		})

		var log bytes.Buffer
		client := run(t).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		events(t, client, 1, "ann")
		p := start(t, client, readside.Config{Shards: 1, Sides: sides})
		time.Sleep(500 * time.Millisecond)
		for id, o := range want {
			require.Equal(t, o, p.outcome(t, id), id)
		}
		p.stop()
		require.NoError(t, client.Close())
		require.NotContains(t, log.String(), "listener ", "the worker has logged it")
	})
}

func (p *process) outcome(t *testing.T, id string) outcome {
	t.Helper()
	list, err := p.List(t.Context(), id)
	require.NoError(t, err)
	parked, err := p.Skipped(t.Context(), id, 0)
	require.NoError(t, err)
	switch {
	case len(parked) > 0:
		return skipped
	case list[0].GetState() == chiefpb.Shard_STATE_RETRYING:
		return waits
	}
	return handled
}

// No policy applies to an event that the program cannot decode, but an operator can skip it.
func TestAnEventThatCannotBeDecodedWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		_, err := client.AppendOne(t.Context(), "bank-bob", eventstore.Any, eventstore.JSONEvent("foreign", 1))
		require.NoError(t, err)
		events(t, client, 1, "ann")
		var got received
		p := start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: got.handle, OnFailure: readside.Skip}}})
		time.Sleep(time.Second)
		require.Equal(t, waits, p.outcome(t, "accounts"))
		require.NoError(t, p.Skip(t.Context(), "accounts", 0))
		got.until(t, "ann", 1)
	})
}

func TestAHandlerThatDoesNotReturnStopsOnlyItsShard(t *testing.T) {
	for says, end := range map[string]func() error{
		"the handler panicked: a mistake":     func() error { panic("a mistake") },
		"the handler called runtime.Goexit":   func() error { runtime.Goexit(); return nil },
		"the handler panicked: runtime error": func() error { return (*nilError)(nil) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			client := run(t).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			events(t, client, 1, "ann")
			p := start(t, client, readside.Config{Sides: []readside.Side{{
				ID: "accounts", OnFailure: readside.Stop, Handler: func(context.Context, *chiefpb.HandleReadSideRequest) error { return end() },
			}}})
			require.Contains(t, p.untilState(t, "ann", chiefpb.Shard_STATE_STOPPED).GetLastError(), says)
			p.stop()
			require.NoError(t, client.Close())
			require.Contains(t, log.String(), says)
			require.Equal(t, strings.Contains(says, "panicked"), strings.Contains(log.String(), "delivery_test.go"), "the stack")
		})
	}
}

func TestTheStartNamesPausedAndStoppedShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		events(t, srv.Client(t), 1, "ann")
		got := received{fail: failFor("ann 1")}
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle, OnFailure: readside.Stop}}}
		p := start(t, srv.Client(t), cfg)
		p.untilState(t, "ann", chiefpb.Shard_STATE_STOPPED)
		require.NoError(t, errors.Join(p.Pause(t.Context(), "accounts", 3), p.Pause(t.Context(), "accounts", 5)))
		p.stop()
		var log bytes.Buffer
		client := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		p = start(t, client, cfg)
		time.Sleep(3 * time.Second)
		p.stop()
		require.NoError(t, client.Close())
		require.Equal(t, 1, strings.Count(log.String(), `has paused shards; resume them with: chief readside resume" read_side=accounts shards="[3 5]"`), &log)
		require.Equal(t, 1, strings.Count(log.String(), `after a failure; resume them with: chief readside resume" read_side=accounts shards=[1]`), &log)
	})
}

// The shards share their reads, and go on although the handler of one of them hangs.
func TestShardsShareTheirReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		events(t, srv.Client(t), 1, "ann")
		events(t, srv.Client(t), 100, ids(20)...)
		bytesWith := func(shards int) int64 {
			client, want := srv.Client(t), int64(0)
			hangs := func(id string) bool {
				return shards > 1 && readside.ShardOf(id, shards) == readside.ShardOf("ann", shards)
			}
			for _, id := range ids(20) {
				if !hangs(id) {
					want += 100
				}
			}
			var calls atomic.Int64
			p := start(t, client, readside.Config{Shards: shards, Sides: []readside.Side{{
				ID: fmt.Sprint("of", shards), Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
					if id := r.GetMeta().GetEntityId(); hangs(id) {
						<-ctx.Done()
					} else if id != "ann" {
						calls.Add(1)
					}
					return ctx.Err()
				},
			}}})
			defer p.stop()
			time.Sleep(time.Second)
			require.Equal(t, want, calls.Load())
			return client.Stats().Received
		}
		require.Less(t, bytesWith(16), 2*bytesWith(1))
	})
}
