package bridge_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// The tests in this file compare our client over both protocols. The end of each bubble shows that no goroutine is left.

func TestPagesOfStreamsAreThoseOfTCP(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		for _, stream := range []string{"plain", "soft", "hard"} {
			write(t, w.grpc, stream, 5)
		}
		_, err := w.grpc.Delete(t.Context(), "soft", 3)
		require.ErrorContains(t, err, "the stream is at version 4")
		_, err = w.grpc.Delete(t.Context(), "soft", 4)
		require.NoError(t, err)
		_, err = w.grpc.HardDelete(t.Context(), "hard", es.Any)
		require.NoError(t, err)
		for _, stream := range []string{"plain", "soft", "hard", "missing"} {
			for _, from := range []es.Checkpoint{es.At(0), es.At(1), es.At(3), es.At(4), es.At(5)} {
				for _, opts := range [][]es.ReadOption{nil, {es.Backward()}} {
					want, wantErr := w.tcp.ReadPage(t.Context(), stream, from, 2, opts...)
					got, err := w.grpc.ReadPage(t.Context(), stream, from, 2, opts...)
					require.Equal(t, errors.Unwrap(wantErr), errors.Unwrap(err))
					for i := range got.Events {
						got.Events[i].Position = es.Position{} // TCP has none
					}
					if from != es.At(5) || opts == nil { // TCP counts the missing event
						require.Equal(t, want, got, "%s %v", stream, from)
					}
				}
				want, wantErr := w.tcp.ReadEvent(t.Context(), stream, from)
				got, err := w.grpc.ReadEvent(t.Context(), stream, from)
				got.Position = es.Position{}
				require.Equal(t, []any{want, errors.Unwrap(wantErr)}, []any{got, errors.Unwrap(err)})
			}
		}
	})
}

// fillLog writes events before, in and after a transaction.
func fillLog(t *testing.T, c *es.Client) {
	t.Helper()
	write(t, c, "a", 2)
	tx, err := c.StartTransaction(t.Context(), "a-tx", es.Any)
	require.NoError(t, err)
	require.NoError(t, tx.Write(t.Context(), events(5, 1)))
	write(t, c, "b", 2)
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)
	write(t, c, "a", 1)
	write(t, c, "b", 1)
}

func TestCheckpointsOfAllAreValidOverBothProtocols(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		fillLog(t, w.tcp)
		for i, opts := range [][]es.ReadOption{nil, {es.StreamPrefix("a")}, {es.Backward()}, {es.Backward(), es.StreamPrefix("a")}} {
			from := []es.Checkpoint{es.Start, es.End}[i/2]
			want := collect(t, w.tcp.ReadAll(t.Context(), from, opts...))
			for order, clients := range [][]*es.Client{{w.grpc}, {w.grpc, w.tcp}, {w.tcp, w.grpc}} {
				var got []es.Checkpoint
				for page, n := (es.Page{Next: from}), 0; !page.End; n++ {
					require.Less(t, n, 100, "the read does not end")
					var err error
					page, err = clients[n%len(clients)].ReadPage(t.Context(), es.AllStreams, page.Next, 2, opts...)
					require.NoError(t, err)
					for _, e := range page.Events {
						got = append(got, e.Checkpoint())
					}
				}
				require.Equal(t, want, got, "read %d, order %d", i, order)
			}
		}
	})
}

func TestSubscriptionsGetOldAndNewEvents(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		fillLog(t, w.tcp)
		for _, cfg := range []subscription.Config{{Stream: "a"}, {Stream: es.AllStreams}, {Stream: es.AllStreams, Where: es.StreamPrefix("a")}} {
			var opts []es.ReadOption
			if !cfg.Where.IsZero() {
				opts = append(opts, cfg.Where)
			}
			cfg.OnNotice = func(n subscription.Notice) {
				require.Equal(t, subscription.NoticeCaughtUp, n.Kind)
				write(t, w.tcp, "a", 2)
			}
			n := len(collect(t, w.tcp.ReadStream(t.Context(), cfg.Stream, es.Start, opts...))) + 2
			s, err := subscription.Open(t.Context(), w.grpc, cfg)
			require.NoError(t, err)
			var got []es.Checkpoint
			for range n {
				e, err := s.Recv(t.Context())
				require.NoError(t, err)
				got = append(got, e.Checkpoint())
			}
			require.Equal(t, collect(t, w.tcp.ReadStream(t.Context(), cfg.Stream, es.Start, opts...)), got)
			require.NoError(t, s.Close())
		}
	})
}

func TestOnlyACheckpointAfterTheLogIsBeyondItsEnd(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "a", 1)
		page, err := w.tcp.ReadPage(t.Context(), es.AllStreams, es.Start, 1000)
		require.NoError(t, err)
		far := es.AfterPosition(es.Position{Commit: 1 << 30, Prepare: 1 << 30})
		for from, want := range map[es.Checkpoint]subscription.Kind{page.Next: subscription.NoticeCaughtUp, far: subscription.NoticeBeyond} {
			ctx, cancel := context.WithCancel(t.Context())
			var got []subscription.Kind
			s, err := subscription.Open(ctx, w.grpc, subscription.Config{Stream: es.AllStreams, From: from, OnNotice: func(n subscription.Notice) {
				got = append(got, n.Kind)
				cancel()
			}})
			require.NoError(t, err)
			_, err = s.Recv(ctx)
			require.ErrorIs(t, err, context.Canceled)
			require.Equal(t, want, got[0])
			require.NoError(t, s.Close())
		}
	})
}

// A restored backup lacks only the last event. The next event gets its position, so the listener would miss that event.
func TestACheckpointAfterTheOnlyLostEvent(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "a", 1)
		page, err := w.tcp.ReadPage(t.Context(), es.AllStreams, es.Start, 1000)
		require.NoError(t, err)
		next, _ := page.Next.Position()
		lost := es.Position{Commit: next.Commit, Prepare: next.Commit}
		for name, c := range map[string]*es.Client{"TCP": w.tcp, "gRPC": w.grpc} {
			cfg := listener.Config{Name: "l", Stream: es.AllStreams, Store: listener.MemoryStore()}
			require.NoError(t, cfg.Store.Save(t.Context(), "l", es.AfterPosition(lost)))
			l, err := listener.New(c, cfg, func(context.Context, es.ResolvedEvent) error { return nil })
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), testenv.ByLane(5*time.Second, time.Minute)) // WaitFor polls until then
			require.ErrorIs(t, l.WaitFor(ctx, "a", 0), listener.ErrBeyondEnd, name)
			cancel()
			ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
			require.ErrorIs(t, l.Run(ctx), listener.ErrBeyondEnd, name)
			cancel()
		}
	})
}

func TestAGroupKeepsItsLastAcks(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		ctx, settings := t.Context(), persistent.DefaultSettings()
		require.ErrorIs(t, persistent.Update(ctx, w.grpc, "a", "g", settings), persistent.ErrGroupNotFound)
		require.NoError(t, persistent.Create(ctx, w.grpc, "a", "g", settings))
		require.ErrorIs(t, persistent.Create(ctx, w.grpc, "a", "g", settings), persistent.ErrGroupExists)
		for number := range int64(3) {
			s, err := persistent.Join(ctx, w.grpc, persistent.Config{Stream: "a", Group: "g"})
			require.NoError(t, err)
			write(t, w.grpc, "a", 1)
			m, err := s.Recv(ctx)
			require.NoError(t, err)
			require.NoError(t, s.Nack(ctx, persistent.ActionRetry, "again", m))
			m, err = s.Recv(ctx)
			require.NoError(t, err)
			require.Equal(t, []any{number, 1}, []any{m.Original().Number, m.Retries})
			require.NoError(t, s.Ack(ctx, m))
			require.NoError(t, s.Close())
		}
		settings.Strategy = "PinnedByCorrelation"
		require.ErrorIs(t, persistent.Update(ctx, w.grpc, "a", "g", settings), errors.ErrUnsupported)
		require.NoError(t, persistent.Delete(ctx, w.grpc, "a", "g"))
		_, err := persistent.Join(ctx, w.grpc, persistent.Config{Stream: "a", Group: "g"})
		require.ErrorIs(t, err, persistent.ErrGroupNotFound)
	})
}

func TestRejectionsSayWhy(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		_, err := w.grpc.StartTransaction(t.Context(), "a", es.Any)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorIs(t, err, es.ErrInvalidTransaction)
		_, err = w.grpc.Append(t.Context(), "a", es.Any, events(1, 1), es.As("admin", "wrong"))
		require.ErrorIs(t, err, es.ErrNotAuthenticated)
		require.False(t, es.MaybeApplied(err))
		require.NoError(t, w.grpc.Ping(t.Context()))
		_, err = w.grpc.Scavenge(t.Context())
		require.NoError(t, err)
	})
}

func TestAppendsFollowTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		cluster, err := server.StartCluster(3, server.Config{Listen: n.Listen})
		require.NoError(t, err)
		defer func() { require.NoError(t, cluster.Close()) }()
		require.NoError(t, cluster.WaitReady(t.Context()))
		leader, _ := cluster.Leader()
		c := connect(t, n, grpcTarget(cluster.HTTPURL((leader+1)%3)))
		require.EqualValues(t, 0, write(t, c, "a", 1).Last)
		require.NoError(t, cluster.Kill(leader))
		require.EqualValues(t, 1, write(t, c, "a", 1).Last)
	})
}

func TestConnectSaysWhatThePortSpeaks(t *testing.T) {
	t.Parallel()
	for want, start := range map[string]func(t *testing.T) (*memnet.Network, string){
		"speaks the TCP protocol": func(t *testing.T) (*memnet.Network, string) {
			w := newWorld(t, server.Dialect50())
			return w.network, grpcTarget(w.server.URL())
		},
		"speaks the TCP protocol, not": func(t *testing.T) (*memnet.Network, string) {
			w := newWorld(t, server.Dialect50())
			return w.network, "kurrentdb://" + hostOf(w.server.URL())
		},
		"add tls=false": func(t *testing.T) (*memnet.Network, string) {
			w := newWorld(t, server.Dialect50())
			return w.network, "kurrentdb://" + hostOf(w.server.HTTPURL())
		},
		"remove tls=false": func(t *testing.T) (*memnet.Network, string) {
			return startTLS(t), scriptedTarget
		},
		"certificate is not accepted": func(t *testing.T) (*memnet.Network, string) { return startTLS(t), "kurrentdb://" + scriptedAddr },
		`version "21.10.11"`: func(t *testing.T) (*memnet.Network, string) {
			return startScripted(t, "21.10.11", nil), scriptedTarget
		},
		"older than 22.10": func(t *testing.T) (*memnet.Network, string) {
			return startScripted(t, "", script{"GetSupportedMethods": func(scriptedCall) *rpc.Status { return rpc.NewStatus(rpc.Unimplemented, "") }}), scriptedTarget
		},
		"does not support HTTP/2": func(t *testing.T) (*memnet.Network, string) {
			n := memnet.New()
			serveHTTP(t, n, false, http.NotFound)
			return n, scriptedTarget
		},
		"HTTP status 404": func(t *testing.T) (*memnet.Network, string) {
			n := memnet.New()
			serveHTTP(t, n, true, http.NotFound)
			return n, scriptedTarget
		},
	} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, target := start(t)
				begun := time.Now()
				_, err := es.Connect(t.Context(), target, es.WithDialer(n.Dial))
				require.ErrorContains(t, err, want)
				require.ErrorIs(t, err, es.ErrRefused)
				require.Less(t, time.Since(begun), 4*time.Second)
			})
		})
	}
}
