package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// A node that does not lead forwards writes to the leader, with the user that it has authenticated, and replies with
// the leader's outcome. If none comes within forwardTimeout, the client is told that the outcome is unknown.
const forwardTimeout = 4300 * time.Millisecond

// forwarded is a request that was sent to the leader and has no reply yet.
type forwarded struct {
	Origin
	count uint64
	due   time.Time
}

// leaderReply is the outcome of a forwarded request on its way back.
type leaderReply struct {
	count uint64
	Outcome
}

// redirect handles a request on a node that does not lead: it forwards the request to the leader, or refuses it.
func (w *writer) redirect(request *Request) {
	r := w.replication
	switch {
	case request.isScavenge():
		w.refuseScavenge(request)
	case r.leader >= 0 && r.leader != r.member.id && !request.local && !w.node.shuttingDown.Load():
		w.forward(request)
		return
	default:
		request.NotReady = true
		request.Answer = RefusedWrite(messages.CommitTimeout, -1) // for requesters that look at the reply only
	}
	w.reply(request)
}

// forward sends a request to the leader. The leader's reply comes back to this node, which passes it to the original
// requester.
func (w *writer) forward(request *Request) {
	r := w.replication
	r.count++
	from, to, count, cluster := r.member, r.leader, r.count, r.member.cluster
	r.forwarded = append(r.forwarded, forwarded{request.Origin, count, w.timeouts.deadline(forwardTimeout)})
	request.local, request.Size = true, 0
	request.Requester = &callback{func(answered *Outcome) {
		reply := leaderReply{count, *answered}
		r.world.Send(to, from.id, func() {
			from.replies = append(from.replies, reply)
			cluster.Notify(from.id)
		})
	}}
	r.world.Send(from.id, to, func() {
		if leader := cluster.Node(to); leader != nil {
			leader.Submit(request)
		}
	})
}

// receiveReplies replies to the forwarded requests whose replies have arrived. This node already has the events that
// they wrote, because the leader sends the log first.
func (w *writer) receiveReplies() {
	r := w.replication
	replies := r.member.replies
	r.member.replies = nil
	for i := range replies {
		at, found := slices.BinarySearchFunc(r.forwarded, replies[i].count, func(f forwarded, count uint64) int { return cmp.Compare(f.count, count) })
		if !found {
			continue // it has timed out
		}
		f := r.takeForwarded(at)
		if f.Command == messages.TransactionCommit {
			replies[i].Answer.Commit = 0 // the leader does not send its positions
		}
		w.replyTo(&f.Origin, &replies[i].Outcome)
	}
}

// takeForwarded removes a forwarded request. It moves the earlier ones and not the later ones, because most replies come
// in the order of the requests.
func (r *replication) takeForwarded(at int) forwarded {
	f := r.forwarded[at]
	copy(r.forwarded[1:], r.forwarded[:at])
	r.forwarded[0] = forwarded{}
	r.forwarded = r.forwarded[1:]
	return f
}

// timeOutForwarded replies to the forwarded requests whose replies did not come in time.
func (w *writer) timeOutForwarded(now time.Time) {
	r := w.replication
	for len(r.forwarded) > 0 && !r.forwarded[0].due.After(now) {
		f := r.takeForwarded(0)
		w.replyTo(&f.Origin, &Outcome{Answer: RefusedWrite(messages.ForwardTimeout, -1)})
	}
}
