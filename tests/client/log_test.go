package client_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func busy(f *eventstoretest.Frame) eventstoretest.Fault {
	if f.Command == messages.WriteEvents {
		return eventstoretest.TooBusy()
	}
	return eventstoretest.Pass
}

func TestWarningsGoToTheDefaultLoggerAtABoundedRate(t *testing.T) {
	var mu sync.Mutex
	var log strings.Builder
	count := func(text string) int {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		return strings.Count(log.String(), text)
	}
	defer slog.SetDefault(slog.Default())
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		connect := func(opts ...eventstore.Option) *eventstore.Client {
			c, err := eventstore.Connect(t.Context(), srv.URL(), append(opts, eventstore.WithDialer(srv.Dial), eventstore.WithMaxAttempts(2))...)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, c.Close()) })
			return c
		}
		c, silent := connect(), connect(eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		slog.SetDefault(slog.New(slog.NewTextHandler(logFunc(func(line string) { // later than Connect
			mu.Lock()
			defer mu.Unlock()
			log.WriteString(line)
		}), nil)))
		srv.Intercept(busy)
		retry := func(c *eventstore.Client) {
			_, err := c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "t"})
			require.ErrorIs(t, err, eventstore.ErrRetriesExhausted)
		}
		retry(silent)
		require.Zero(t, count("\n"))
		for range 25 {
			retry(c)
		}
		require.Equal(t, 10, count("retrying a call"))
		srv.Cut()
		time.Sleep(time.Minute)
		require.Equal(t, 1, count("reconnecting"), "another message has its own limit")
		retry(c)
		require.Equal(t, 11, count("retrying a call"))
		require.Equal(t, 1, count("dropped=15\n"))
		require.Zero(t, count("level=INFO"))
	})
}

// closingHandler closes a client when it gets a record with a message.
type closingHandler struct {
	slog.Handler
	message string
	client  *atomic.Pointer[eventstore.Client]
	closed  chan error
}

func (closingHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h closingHandler) Handle(_ context.Context, r slog.Record) error {
	if r.Message != h.message {
		return nil
	}
	if c := h.client.Swap(nil); c != nil {
		h.closed <- c.Close()
	}
	return nil
}

func TestALoggerMayCloseTheClient(t *testing.T) {
	for message, cause := range map[string]func(*eventstoretest.Server){
		"connection state": func(srv *eventstoretest.Server) { srv.Cut() },           // the supervisor logs it
		"retrying a call":  func(srv *eventstoretest.Server) { srv.Intercept(busy) }, // the read loop logs it
	} {
		t.Run(message, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				h := closingHandler{slog.DiscardHandler, message, new(atomic.Pointer[eventstore.Client]), make(chan error, 1)}
				c := srv.Client(t, eventstore.WithLogger(slog.New(h)))
				h.client.Store(c)
				cause(srv)
				synctest.Wait()
				_, err := c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "t"})
				require.ErrorIs(t, err, eventstore.ErrClosed)
				require.NoError(t, <-h.closed)
			})
		})
	}
}

// The log, with all levels, reports changes of the connection and the causes of retries. It contains neither passwords
// nor data.
func TestTheLogHasNoSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := 0
		l := &line{Network: scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			alive(p, func(f messages.Frame) bool {
				switch {
				case f.Command == messages.Ping:
					p.Send(messages.Pong, f.ID, "")
					p.Send(messages.Pong, f.ID, "secret-late")
				case f.Command == messages.ReadStreamEventsBackward:
					p.SendRequest(f.ID, emptyPage())
				case refused == 0:
					refused++
					p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_TooBusy.Enum()}))
				case refused == 1:
					refused++
					p.Send(messages.NotAuthenticated, f.ID, "Not Authenticated")
				case string(f.Password) == "secret-of-the-call" && refused == 2:
					refused++
					p.SendRequest(f.ID, messages.Of(messages.WriteEventsCompleted, &pb.WriteEventsCompleted{
						Result: pb.OperationResult_AccessDenied.Enum(), FirstEventNumber: proto.Int64(-1), LastEventNumber: proto.Int64(-1),
					}))
				default:
					stored(p, f.ID)
				}
				return true
			})
		}))}
		var log bytes.Buffer // the handler has a lock
		c, err := eventstore.Connect(t.Context(), "tcp://admin:secret-password@"+scripted.Addr, eventstore.WithDialer(l.Dial),
			eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug - 100}))))
		require.NoError(t, err)
		events := []eventstore.EventData{{Type: "t", Data: []byte("secret-data"), Metadata: []byte("secret-metadata")}}
		_, err = c.Append(t.Context(), "s", eventstore.Any, events)
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		texts := err.Error()
		_, err = c.Append(t.Context(), "s", eventstore.Any, events, eventstore.As("other", "secret-of-the-call"))
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		texts += err.Error()
		require.NoError(t, c.Ping(t.Context()))
		synctest.Wait() // until it has two replies
		l.cut()
		_, err = c.Append(t.Context(), "s", eventstore.Any, events)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, c.Close())
		texts += log.String()
		require.NotContains(t, texts, "secret")
		for _, says := range []string{"connected to server:1113", "reconnecting", "too busy", "discarded a frame whose request has ended", "closed"} {
			require.Contains(t, log.String(), says)
		}
	})
}
