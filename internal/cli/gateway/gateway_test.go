package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

func TestATargetGivesClientsNoPermissions(t *testing.T) {
	t.Parallel()
	for target, want := range map[string]string{
		"kurrentdb://admin:s3cret@node":                   "remove the credentials",
		"kurrentdb://node?userCertFile=c&userKeyFile=k":   "remove userCertFile",
		"kurrentdb://a,b?nodePreference=follower":         "remove the node preference",
		"kurrentdb://node?readOnly=true":                  "remove readOnly",
		"tcp://admin:s3cret@node":                         "requires a gRPC connection string",
		"kurrentdb://admin:s3cret@node?tls=false&token=x": "unknown key",
	} {
		_, err := New(Config{Target: target})
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestEachClientHasItsOwnLogin(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		authenticate, readAll := messages.Raw(messages.Authenticate, nil), &messages.AllRead{Count: 1}
		mayReadAll := func(c *client) bool {
			var page pb.ReadAllEventsCompleted
			c.expect(c.send(readAll), messages.ReadAllEventsForwardCompleted, &page)
			return page.GetResult() == messages.ReadAllSuccess
		}
		c := w.dial(admin)
		require.True(t, mayReadAll(c))
		c.login = ""
		require.False(t, mayReadAll(c), "the login of a frame holds only for that frame")

		c.login = admin
		id := c.send(authenticate)
		c.expect(id, messages.Authenticated, nil)
		c.login = ""
		require.True(t, mayReadAll(c))
		require.False(t, mayReadAll(w.dial("")))
		c.expect(c.send(authenticate), messages.NotAuthenticated, nil)

		c.login = "admin:s3cret"
		c.expect(c.send(authenticate), messages.NotAuthenticated, nil)
		c.login = ""
		c.expect(c.send(readAll), messages.NotAuthenticated, nil)
		c.expect(c.send(appendOf("a", 1)), messages.NotAuthenticated, nil)

		w.stop()
		w.logged(`level=INFO msg="client disconnected"`)
		require.NotRegexp(t, "s3cret|changeit|WARN", w.log.String())
	})
}

func TestTLS(t *testing.T) {
	t.Parallel()
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS() // only for its certificate
	web.Close()
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "example.com"}
	trust.RootCAs.AddCert(web.Certificate())
	inWorld(t, Config{TLS: &tls.Config{Certificates: web.TLS.Certificates}}, func(w *world) {
		_, err := w.connect("tls://"+gatewayAddr, eventstore.WithTLS(trust)).Append(w.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		plain := w.dial(admin)
		plain.send(appendOf("a", 1))
		plain.expectEnd()
		w.logged("does not look like a TLS handshake")
		w.dial("") // a client that begins no handshake does not delay the end
		synctest.Wait()
		startedAt := time.Now()
		w.stop()
		require.LessOrEqual(t, time.Since(startedAt), lingerTimeout)
	})
}

func TestClientsWithoutIdentifyGet32BitNumbers(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		for stream, want := range map[string]int64{"old": messages.DeletedNumber32, "new": messages.DeletedNumber} {
			c := w.dial(admin)
			if stream == "new" {
				c.expect(c.send(messages.Of(messages.IdentifyClient, &pb.IdentifyClient{Version: proto.Int32(1)})), messages.ClientIdentified, nil)
			}
			m := appendOf(stream, 0)
			m.Events[0].Data = encodedDeleted
			c.stores(m)
			id := c.subscribe(stream)
			_, err := w.connect(w.server.URL()).HardDelete(w.Context(), stream, eventstore.Any)
			require.NoError(t, err)

			var live pb.StreamEventAppeared
			c.expect(id, messages.StreamEventAppeared, &live)
			require.Equal(t, want, live.GetEvent().GetEvent().GetEventNumber())
			var page pb.ReadStreamEventsCompleted
			c.expect(c.send(&messages.StreamRead{Stream: stream, Count: 1}), messages.ReadStreamEventsForwardCompleted, &page)
			require.Equal(t, want, page.GetLastEventNumber())
			var all pb.ReadAllEventsCompleted
			c.expect(c.send(&messages.AllRead{Commit: -1, Prepare: -1, Count: 2, Backward: true}), messages.ReadAllEventsBackwardCompleted, &all)
			require.Equal(t, want, all.GetEvents()[0].GetEvent().GetEventNumber())
			require.Equal(t, encodedDeleted, all.GetEvents()[1].GetEvent().GetData(), "data stay as they are")
			var confirmation pb.SubscriptionConfirmation
			id = c.send(subscriptionTo(stream))
			c.expect(id, messages.SubscriptionConfirmation, &confirmation)
			require.Equal(t, want, confirmation.GetLastEventNumber())

			// As over TCP, only the client ends a subscription to a deleted stream.
			synctest.Wait()
			c.ping()
			_, err = c.Write(c.frame(id, messages.Raw(messages.UnsubscribeFromStream, nil)))
			require.NoError(t, err)
			c.expect(id, messages.SubscriptionDropped, nil)
		}
	})
}

// A client may have stored the position of an event or the next position of a page, from the TCP port or the gateway.
func TestStoredPositionsKeepWorking(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		ctx, direct := w.Context(), w.connect(w.server.URL())
		two := []eventstore.EventData{{Type: "t"}, {Type: "t"}}
		_, err := direct.Append(ctx, "a", eventstore.Any, two)
		require.NoError(t, err)
		tx, err := direct.StartTransaction(ctx, "b", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(ctx, two))
		_, err = tx.Commit(ctx)
		require.NoError(t, err)
		_, err = direct.Append(ctx, "a", eventstore.Any, two)
		require.NoError(t, err)

		nc, err := w.network.Dial(ctx, "tcp", strings.TrimPrefix(w.server.URL(), "tcp://"))
		require.NoError(t, err)
		defer nc.Close() //nolint:errcheck // the test has ended
		tcp, gateway := &client{w: w, Conn: nc, frames: messages.NewReader(nc, 0), login: admin}, w.dial(admin)
		type position = [2]int64
		read := func(c *client, from position, count int32) (events []position, next position) {
			var page pb.ReadAllEventsCompleted
			c.expect(c.send(&messages.AllRead{Commit: from[0], Prepare: from[1], Count: count}), messages.ReadAllEventsForwardCompleted, &page)
			require.Equal(t, messages.ReadAllSuccess, page.GetResult(), page.GetError())
			events = []position{}
			for _, e := range page.GetEvents() {
				events = append(events, position{e.GetCommitPosition(), e.GetPreparePosition()})
			}
			return events, position{page.GetNextCommitPosition(), page.GetNextPreparePosition()}
		}
		all, _ := read(tcp, position{}, 100)
		require.GreaterOrEqual(t, len(all), 6)
		for i, at := range all {
			got, _ := read(gateway, at, 100)
			require.Equal(t, all[i:], got)
			for _, c := range []*client{tcp, gateway} {
				_, next := read(c, at, 1)
				got, _ = read(gateway, next, 100)
				require.Equal(t, all[i+1:], got, "from %v", next)
			}
		}
	})
}

func TestTransactionsAreRejected(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		_, err := w.connect("tcp://"+gatewayAddr).StartTransaction(w.Context(), "a", eventstore.Any)
		require.ErrorContains(t, err, "transactions")
		w.logged(`reason="not supported over gRPC: transactions"`)
	})
}

func TestTheGatewayFollowsTheLeader(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"cluster", "follower"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{T: t, network: memnet.New()}
				nodes := w.startCluster()
				first, _ := nodes.Leader()
				hosts := []string{hostOf(nodes, (first+1)%3)}
				if kind == "cluster" {
					hosts = append(hosts, hostOf(nodes, first))
				}
				w.startGateway(Config{Target: "kurrentdb://" + strings.Join(hosts, ",") + "?tls=false"})
				if kind == "follower" {
					c := w.dial(admin)
					c.send(appendOf("a", 1))
					c.expectEnd()
					w.logged(errNotLeader.Error())
				}
				require.EqualValues(t, 0, w.dial(admin).stores(appendOf("a", 1)))
				require.NoError(t, nodes.Kill(first))
				require.EqualValues(t, 1, w.storeWithRetries(appendOf("a", 1)))
			})
		})
	}
}

func (w *world) startCluster() *server.Cluster {
	dialect := server.Dialect2310()
	dialect.TLS = false
	nodes, err := server.StartCluster(3, server.Config{Listen: w.network.Listen, Dialect: dialect})
	require.NoError(w, err)
	w.Cleanup(func() { _ = nodes.Close() })
	require.NoError(w, nodes.WaitReady(w.Context()))
	time.Sleep(2 * time.Second) // until all nodes have the users and the gossip
	return nodes
}

func hostOf(nodes *server.Cluster, id int) string {
	return strings.TrimPrefix(nodes.HTTPURL(id), "http://")
}

// storeWithRetries repeats an append on new connections, as foreign clients do. It returns the last event number.
func (w *world) storeWithRetries(m *messages.Append) int64 {
	for range 100 {
		c := w.dial(admin)
		c.send(m)
		f, err := c.next()
		_ = c.Close()
		var done messages.AppendCompleted
		var rejection pb.NotHandled
		switch {
		case err != nil:
		case f.Command == messages.NotHandled:
			require.NoError(w, proto.Unmarshal(f.Body, &rejection))
			require.NotEqual(w, pb.NotHandled_NotLeader, rejection.GetReason())
		default:
			require.Equal(w, messages.WriteEventsCompleted, f.Command, "%q", f.Body)
			require.NoError(w, done.Decode(f.Body))
			if done.Result == messages.Success {
				return done.Last
			}
			require.Equal(w, messages.CommitTimeout, done.Result)
		}
		time.Sleep(500 * time.Millisecond)
	}
	require.Fail(w, "the append was never stored", w.log.String())
	return 0
}

func TestAnAppendWithALostReplyIsNotRejectedAndNotRepeated(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{Target: "keepAliveTimeout=-1"}, func(w *world) {
		c, direct := w.dial(admin), w.connect(w.server.URL())
		c.stores(appendOf("a", 1))
		release := w.line.hold()
		m := appendOf("a", 1)
		c.send(m)
		c.expectEnd()
		w.logged("no reply to an append")
		require.Greater(t, c.heartbeats, 3, "the client must not take the gateway for dead meanwhile")
		release()
		last, err := direct.LastEvent(w.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 1, last.Event.Number)
		require.EqualValues(t, 1, w.dial(admin).stores(m))
	})
}

func TestAStopWaitsForTheRepliesToAppends(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c, direct := w.dial(admin), w.connect(w.server.URL())
		c.stores(appendOf("a", 1))
		release := w.line.hold()
		id := c.send(appendOf("a", 1))
		synctest.Wait()
		go w.stop()
		synctest.Wait()
		c.send(appendOf("a", 1))
		time.Sleep(drainTimeout / 2)
		release()
		require.Equal(t, messages.Success, c.appended(id).GetResult())
		c.expectEnd()
		w.logged("gateway stopped")
		last, err := direct.LastEvent(w.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 1, last.Event.Number, "the append after the stop must not reach the server")
	})
}

func TestAStopEndsWithoutTheServer(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.dial(admin)
		c.stores(appendOf("a", 1))
		w.line.hold()
		c.send(appendOf("a", 1))
		synctest.Wait()
		startedAt := time.Now()
		w.stop()
		require.Equal(t, drainTimeout, time.Since(startedAt))
		c.expectEnd()
	})
}

func TestTheServerMayRestart(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.dial(admin)
		c.ping()
		require.NoError(t, w.server.Close())
		c.expectEnd()
		require.NoError(t, w.gateway.Check(w.Context()))
		for range 3 {
			c = w.dial(admin)
			c.send(appendOf("a", 1))
			c.expectEnd()
		}
		require.Equal(t, 1, strings.Count(w.log.String(), textUnreachable))
		w.startServer()
		require.NoError(t, w.gateway.Check(w.Context()))
		w.dial(admin).stores(appendOf("a", 1))
	})
}

func TestDeletesKeepTheirOrderAmongAppends(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.dial(admin)
		var ids []messages.ID
		var frames []byte
		for version := range int64(5) { // each request fails unless it follows the one before
			m := appendOf("a", 1)
			m.Expected = version - 1
			remove := &pb.DeleteStream{EventStreamId: new("a"), ExpectedVersion: &version, RequireLeader: new(true)}
			for _, r := range []messages.Request{m, messages.Of(messages.DeleteStream, remove)} {
				ids = append(ids, messages.ID{byte(len(ids) + 1)})
				frames = append(frames, c.frame(ids[len(ids)-1], r)...)
			}
		}
		_, err := c.Write(frames)
		require.NoError(t, err)
		for i := 0; i < len(ids); i += 2 {
			require.Equal(t, messages.Success, c.appended(ids[i]).GetResult())
			var deleted pb.DeleteStreamCompleted
			c.expect(ids[i+1], messages.DeleteStreamCompleted, &deleted)
			require.Equal(t, messages.Success, deleted.GetResult())
		}
	})
}
