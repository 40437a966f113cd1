package transport

import (
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// leaderHint is an ErrNotLeader or ErrServerReadOnly with the addresses of the leader. They are "" if the node does not
// know them.
type leaderHint struct {
	err         error
	tcp, secure string
}

func (e *leaderHint) Error() string {
	switch {
	case e.tcp != "":
		return fmt.Sprintf("%v: the leader is %s", e.err, e.tcp)
	case e.secure != "":
		return fmt.Sprintf("%v: the leader is %s with TLS", e.err, e.secure)
	}
	return e.err.Error()
}

func (e *leaderHint) Unwrap() error { return e.err }

// newLeaderHint decodes the part of NotHandled that has the addresses of the leader. It ignores invalid addresses.
func newLeaderHint(verdict error, info []byte) error {
	var m pb.LeaderInfo
	if err := (messages.Reply{Command: messages.NotHandled, Body: info}).Unmarshal(&m); err != nil {
		return &leaderHint{err: verdict}
	}
	address := func(host string, port int32) string {
		if host == "" || port < 1 || port > 65535 {
			return ""
		}
		return net.JoinHostPort(host, strconv.Itoa(int(port)))
	}
	return &leaderHint{
		err:    verdict,
		tcp:    address(m.GetExternalTcpAddress(), m.GetExternalTcpPort()),
		secure: address(m.GetExternalSecureTcpAddress(), m.GetExternalSecureTcpPort()),
	}
}

// hint is what a reply says about the leader. Calls send it to the supervisor.
type hint struct {
	addr        string     // of the leader; "" if the node does not know it
	needsLeader bool       // a call needs the leader, whatever Config.Preference is
	notLeader   bool       // the node has said that it does not lead, and not only that it is not ready
	isFromCheck bool       // no call has noticed the change, so it may be as old as the previous leader check
	lasting     bool       // the first hint about this connection is at least stableAfter older; the search sets it
	leader      *conn.Conn // the connection whose node has confirmed that it leads; nil in all other hints
}

// reportHint sends a hint to the supervisor if the error of a reply says something about the leader.
func (t *Transport) reportHint(err error) {
	h, isHint := t.readHint(err)
	if isHint {
		t.postHint(h)
	}
}

// readHint returns what the error of a reply says about the leader. It also notes that a node with a leader belongs to
// a cluster.
func (t *Transport) readHint(err error) (h hint, isHint bool) {
	var leader *leaderHint
	if !errors.As(err, &leader) {
		return hint{needsLeader: t.Preference == cluster.Leader}, errors.Is(err, ErrNotReady)
	}
	t.noteCluster()
	h = hint{addr: leader.tcp, needsLeader: true, notLeader: true}
	if t.TLS != nil {
		h.addr = leader.secure // even if it is "": a client with TLS never dials a plain port
	}
	return h, true
}

// postHint sends a hint to the supervisor. It does not wait, and replaces an earlier hint that the supervisor has not
// received yet.
func (t *Transport) postHint(h hint) {
	for {
		select {
		case t.hints <- h:
			return
		default:
		}
		select {
		case <-t.hints:
		default:
		}
	}
}
