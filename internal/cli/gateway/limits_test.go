package gateway

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
)

func TestOnlySilentClientsAreDropped(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		for _, speaks := range []bool{false, true} {
			c := w.dial("")
			if speaks {
				c.ping()
			}
			startedAt := time.Now()
			_, err := io.Copy(io.Discard, c)
			require.NoError(t, err)
			require.Equal(t, clientTimeout, time.Since(startedAt))
		}
		w.logged(errSilent.Error())

		idle := w.dial("")
		require.NoError(t, idle.SetReadDeadline(time.Now().Add(3*clientTimeout)))
		_, err := idle.next()
		require.ErrorContains(t, err, "timeout", "the connection must still be open")
	})
}

func TestAClientThatDoesNotReadIsDropped(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		other, c := w.dial(""), w.dial("")
		other.stores(appendOf("a", 100<<10))
		for range 2 * maxCalls {
			c.send(&messages.StreamRead{Stream: "a", Count: 1})
		}
		for range clientTimeout/time.Second + 1 {
			time.Sleep(time.Second)
			other.ping()
		}
		w.logged(errNotReading.Error())
	})
}

func TestTheNumberOfConnectionsIsLimited(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		var last *client
		for range w.gateway.cfg.MaxConnections {
			last = w.dial("")
		}
		w.dial("").expectEnd()
		w.logged("too many connections")
		require.NoError(t, last.Close())
		synctest.Wait()
		w.dial("").ping()
	})
}

func TestTheNumberOfSubscriptionsIsLimited(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.dial("")
		var id messages.ID
		for range w.gateway.cfg.MaxSubscriptions {
			id = c.subscribe("a")
		}
		require.Contains(t, c.expect(c.send(subscriptionTo("a")), messages.BadRequest, nil), "allows at most 3 subscriptions")
		_, err := c.Write(c.frame(id, messages.Raw(messages.UnsubscribeFromStream, nil)))
		require.NoError(t, err)
		c.expect(id, messages.SubscriptionDropped, nil)
		c.subscribe("a")
	})
}

func TestRequestsThatAreTooLargeAreRejected(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.dial("")
		for want, r := range map[string]messages.Request{
			"the gateway allows at most 17825792":      messages.Raw(messages.WriteEvents, make([]byte, maxAppend+1)),
			"the gateway allows at most 131072":        messages.Raw(messages.Ping, make([]byte, maxRequest+1)),
			"the gateway allows at most 100000 events": messages.Raw(messages.WriteEvents, bytes.Repeat([]byte{3<<3 | 2, 0}, maxEvents+1)),
		} {
			require.Contains(t, c.expect(c.send(r), messages.BadRequest, nil), want)
		}
		c.stores(appendOf("a", 1))
	})
}

func TestOtherBytesCloseTheConnection(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		anonymous := client{w: w}
		trusted, cut := anonymous.frame(messages.ID{1}, appendOf("a", 1)), anonymous.frame(messages.ID{1}, messages.Raw(messages.Ping, nil))
		trusted[prefixSize+1], cut[prefixSize+1] = 2, flagCredentials
		for want, b := range map[string][]byte{
			"sends HTTP requests":   []byte("GET / HTTP/1.1\r\n\r\n"),
			"the frame has 1 bytes": {1, 0, 0, 0, 1},
			"trusted write":         trusted,
			"ends inside the login": cut,
		} {
			c := w.dial("")
			_, err := c.Write(b)
			require.NoError(t, err)
			c.expectEnd()
			w.logged(want)
			time.Sleep(warnInterval)
		}
	})
}

func TestAppendsWaitWhileTheServerIsSlow(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c, direct := w.dial(admin), w.connect(w.server.URL())
		c.stores(appendOf("b", 1))
		release := w.line.hold()
		id := messages.ID{1} // a client may use an id again
		for range maxPending + 10 {
			_, err := c.Write(c.frame(id, appendOf("a", 1)))
			require.NoError(t, err)
		}
		time.Sleep(time.Second)
		last, err := direct.LastEvent(w.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, maxPending-1, last.Event.Number)
		release()
		for i := range maxPending + 10 {
			require.EqualValues(t, i, c.appended(id).GetLastEventNumber())
		}
	})
}

func TestUnfinishedLargeAppendsKeepTheirMemoryOnlyForATime(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		for range maxLargeAppends {
			slow := w.dial("")
			b := slow.frame(messages.ID{1}, messages.Raw(messages.WriteEvents, nil))
			binary.LittleEndian.PutUint32(b, largeAppend+100)
			go func() {
				for _, err := slow.Write(b); err == nil && w.Context().Err() == nil; _, err = slow.Write([]byte{0}) {
					time.Sleep(time.Second)
				}
			}()
		}
		synctest.Wait()
		c, startedAt := w.dial(admin), time.Now()
		c.stores(appendOf("a", 1))
		require.Zero(t, time.Since(startedAt))
		c.appended(c.send(appendOf("a", largeAppend)))
		require.Greater(t, time.Since(startedAt), appendTimeout)
		time.Sleep(2 * time.Second)
		require.Empty(t, w.gateway.large)
	})
}
