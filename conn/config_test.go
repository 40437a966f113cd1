package conn_test

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

func TestTheLongestDurationsDoNotOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			ping := p.Want(messages.Ping)
			time.Sleep(time.Hour)
			p.Send(messages.Pong, ping.ID, "")
			scripted.Drain(p)
		})))
		cfg.Timeout = math.MaxInt64
		cfg.HeartbeatInterval = math.MaxInt64
		cfg.HeartbeatTimeout = math.MaxInt64
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		defer c.Close()

		reply, _, err := call(c, "")
		require.NoError(t, err)
		require.Equal(t, outcome{command: messages.Pong}, <-reply)
	})
}
