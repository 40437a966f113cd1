package client_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// The server closes the connection before it has sent the first byte of a page that is too large. The client must
// request fewer events then, too.
func TestAPageThatEndsTheConnectionIsHalved(t *testing.T) {
	stream := &largeEvents{events: 700, size: 30 << 10}
	closes := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m messages.StreamRead
			if f.Command != messages.ReadStreamEventsForward || m.Decode(f.Body, nil) != nil {
				return false
			}
			stream.asked = append(stream.asked, int64(m.Count))
			if int64(m.Count)*stream.size > maxPending {
				return false
			}
			p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{Next: 700, Last: 699, EndOfStream: true}).AppendTo(nil)))
			return true
		})
	}
	play(t, closes, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		for _, err := range c.ReadStream(ctx, "s", eventstore.Start) {
			require.NoError(t, err, "%v", stream.asked)
		}
		require.LessOrEqual(t, len(stream.asked), 4)
	})
}

// A client loses ten connections one after the other, and the server is there each time. The client is back at once.
func TestBriefDisconnectionsCauseNoLongPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		defer func() { require.NoError(t, srv.Close()) }()
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		for i := range 10 {
			l.cut()
			began := time.Now()
			require.NoError(t, c.Ping(t.Context()))
			require.LessOrEqual(t, time.Since(began), 200*time.Millisecond, "disconnection %d", i+1)
		}
	})
}
