package core

import (
	"cmp"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// forwardTimeout is how long a follower waits for the leader to answer a forwarded write. After that, the follower
// tells the client that the outcome is unknown.
const forwardTimeout = 4300 * time.Millisecond

// forwarded is a request that was sent to the leader and has no reply yet.
type forwarded struct {
	Origin
	seq uint64
	due time.Time
}

// leaderReply is the leader's answer to a request that a follower forwarded.
type leaderReply struct {
	seq uint64
	Outcome
}

// redirect handles a write request that this node cannot serve as the leader. It forwards the request to the leader if
// possible, and rejects it otherwise.
func (w *writer) redirect(request *Request) {
	r := w.replication
	switch {
	case request.isScavenge():
		w.rejectScavenge(request)
	case r.leader >= 0 && r.leader != r.member.id && !request.local && !w.node.shuttingDown.Load():
		w.forward(request)
		return
	default:
		request.NotReady = true
		// Set Answer to a failure too, because some callers ignore NotReady.
		request.Answer = RejectedWrite(messages.CommitTimeout, -1)
	}
	w.reply(request)
}

// forward sends a request to the leader, along with the user that this node has authenticated. The leader's reply comes
// back to this node, which relays it to the client.
func (w *writer) forward(request *Request) {
	r := w.replication
	r.lastSeq++
	from, to := r.member, r.leader
	seq := r.lastSeq
	cluster := r.member.cluster
	r.forwarded = append(r.forwarded, forwarded{request.Origin, seq, w.timeouts.deadline(forwardTimeout)})

	request.local = true
	request.Size = 0
	request.Requester = &callback{func(answered *Outcome) {
		reply := leaderReply{seq, *answered}
		r.world.Send(to, from.id, func() {
			from.replies = append(from.replies, reply)
			cluster.Changed(from.id)
		})
	}}

	r.world.Send(from.id, to, func() {
		if leader := cluster.Node(to); leader != nil {
			leader.Submit(request)
		}
	})
}

// receiveReplies relays the leader's replies to the clients whose requests were forwarded. A client can then read its
// write on this node, because the leader replicates the events before it replies.
func (w *writer) receiveReplies() {
	r := w.replication
	replies := r.member.replies
	r.member.replies = nil

	for i := range replies {
		at, found := slices.BinarySearchFunc(r.forwarded, replies[i].seq, func(f forwarded, seq uint64) int { return cmp.Compare(f.seq, seq) })
		if !found {
			continue // the request has already timed out
		}

		f := r.takeForwarded(at)
		if f.Command == messages.TransactionCommit {
			replies[i].Answer.Commit = 0 // a real leader omits the position when it answers a forwarded commit
		}
		w.replyTo(&f.Origin, &replies[i].Outcome)
	}
}

// takeForwarded removes and returns the forwarded request at the given index. Replies mostly arrive in order, so the
// index is usually near the front, and it is cheapest to close the gap by shifting the earlier entries.
func (r *replication) takeForwarded(at int) forwarded {
	f := r.forwarded[at]
	copy(r.forwarded[1:], r.forwarded[:at])
	r.forwarded[0] = forwarded{}
	r.forwarded = r.forwarded[1:]
	return f
}

// timeOutForwarded sends a timeout error for each forwarded request that the leader has not answered by its deadline.
func (w *writer) timeOutForwarded(now time.Time) {
	r := w.replication
	for len(r.forwarded) > 0 && !r.forwarded[0].due.After(now) {
		f := r.takeForwarded(0)
		w.replyTo(&f.Origin, &Outcome{Answer: RejectedWrite(messages.ForwardTimeout, -1)})
	}
}
