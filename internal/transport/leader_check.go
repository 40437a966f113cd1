package transport

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/bridge"
	"github.com/goeventstore/eventstore/messages"
)

// A server does not tell its clients when it stops being the leader. All nodes serve subscriptions, so a client that
// only subscribes would never notice. Therefore a client of a cluster that prefers the leader regularly asks its node
// whether it leads. This leader check is not a call: it takes no slot, is not repeated, and is not reported to the
// observer.

// leaderCheck is a request that only a leader carries out. It costs the leader very little, because the stream does not
// exist.
//
// Servers from 20.6 on check access first, and then whether they lead. So the stream must be one that everybody may
// read, and the request has the credentials of the client, because servers from 23.6 on deny anonymous requests. If
// access is denied all the same, the check has no result, and the client keeps its connection.
var leaderCheck = messages.Request(&messages.EventRead{Stream: bridge.LeaderQuestion, RequireLeader: true})

// leaderChecks returns a channel for the times of leader checks, or nil if none are necessary. The interval is the time
// after which the client also notices a server that does not reply any more.
func (t *Transport) leaderChecks() <-chan time.Time {
	if t.members == nil || t.Preference != cluster.Leader {
		return nil
	}
	return time.Tick(t.HeartbeatInterval + t.HeartbeatTimeout)
}

// checkLeader asks the node of a connection whether it leads. It sends the reply to the supervisor as a hint.
func (t *Transport) checkLeader(c *conn.Conn) {
	done := func(err error) {
		if err == nil {
			t.postHint(hint{leader: c})
		} else {
			t.reportHint(err)
		}
	}
	_ = c.Call(c.NextTicket(), leaderCheck, t.Credentials(), leaderCheckWaiter{done}, false) // fails only when c has ended
}

// dropNonLeader checks a new connection that should lead to the leader. If the node says that it does not lead or is
// not ready, dropNonLeader closes the connection and returns nil. It also reports the failure, so that the client does
// not move back and forth between two nodes that name each other as the leader. A node that does not reply in time may
// be a busy leader, so the connection is kept.
func (t *Transport) dropNonLeader(ctx context.Context, c *conn.Conn, h hint) *conn.Conn {
	if !h.needsLeader {
		return c
	}
	result := make(chan error, 1) // has room for the one result
	if c.Call(c.NextTicket(), leaderCheck, t.Credentials(), leaderCheckWaiter{func(err error) { result <- err }}, false) != nil {
		return c // c has ended, and the caller will notice it
	}
	timeout := time.NewTimer(t.GossipTimeout)
	defer timeout.Stop()
	select {
	case err := <-result:
		if !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrNotReady) {
			return c
		}
		t.reportFailure(c.Addr(), true)
	case <-timeout.C:
		return c
	case <-ctx.Done(): // the client has another connection, or needs none
	}
	c.Close()
	return nil
}

// leaderCheckWaiter receives the reply to a leader check. It calls done with nil if the node leads, with the error of
// NotHandled if it does not lead, and with another error if the reply does not say.
type leaderCheckWaiter struct{ done func(error) }

var errLeaderUnknown = errors.New("the reply does not say whether the node leads")

// Reply implements conn.Waiter.
func (a leaderCheckWaiter) Reply(command messages.Command, body []byte) {
	var m messages.EventReadCompleted
	switch {
	case command == messages.NotHandled:
		a.done(notHandled(body))
	case command == messages.ReadEventCompleted && m.Decode(body, nil) == nil && m.Result != messages.ReadEventAccessDenied:
		a.done(nil)
	default:
		a.done(errLeaderUnknown)
	}
}

// End implements conn.Waiter.
func (a leaderCheckWaiter) End(err error) { a.done(err) }
