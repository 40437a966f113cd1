package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// TestShutdown checks that a server that was told to shut down refuses requests, ends every subscription with an empty
// body, and closes a moment later.
func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p, other := n.peer(t), n.peer(t)
		p.appended("s", core.ExpectNoStream, "a")
		stream, _ := p.subscribe("s")
		n.group(t, usualGroup("s"))
		member := n.peer(t).connect("s", 10)
		member.gets(got{subject: "0@s"})
		all, _ := p.subscribe("", "admin", "changeit")

		rest := (*host)(n.Server).ShutDown()
		(*host)(n.Server).ShutDown()() // a second time
		// A client that had the reply to the shutdown request could still write sometimes.
		refused := other.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("b")})
		require.Equal(t, messages.NotHandled, refused.command)
		var m pb.NotHandled
		require.NoError(t, messages.Reply{Command: refused.command, Body: refused.body}.Unmarshal(&m))
		require.Equal(t, pb.NotHandled_NotReady, m.GetReason())
		startedAt := time.Now()
		rest()
		for _, dropped := range []answer{p.reply(stream), p.reply(all), member.reply(member.id)} {
			require.Equal(t, messages.SubscriptionDropped, dropped.command)
			require.Empty(t, dropped.body)
		}
		require.Equal(t, messages.Pong, other.call(messages.Raw(messages.Ping, nil)).command, "it is still there")
		other.closed()
		require.Equal(t, shutdownTime, time.Since(startedAt))
		synctest.Wait()
		_, err := n.network.Dial(context.Background(), "tcp", n.listener.Addr().String())
		require.Error(t, err)
	})
}
