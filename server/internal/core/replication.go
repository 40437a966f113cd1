package core

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// replication is the part of the writer that only a node of a cluster has.
//
// The writer of the leader stages what it has decided and proposes it to the cluster. The events become readable, and
// the replies are sent, when a majority has them. Meanwhile the writer goes on, so that many proposals may wait. A
// request that waits too long gets a timeout as its reply, although it may still be committed. The writers of the other
// nodes stage what the cluster has committed, and forward requests to the leader.
//
// The writer holds the lock of the cluster while it does this, so that the log cannot change under it.
type replication struct {
	member *Member
	world  *quorum.World // the state of the cluster, valid while the writer has the lock
	count  uint64        // of forwarded requests, to match the replies
	// timer fires at the first deadline of a proposal or a forwarded request.
	timer *time.Timer

	leads     bool
	resigning bool
	term      uint64
	staged    int // how many entries of the log are in the store
	published int // how many of these can be read
	leader    int // negative if there is none

	records   []store.Record // staged for the current batch
	proposals []proposal     // not published yet
	forwarded []forwarded    // without a reply yet, in the order of their counts and deadlines
}

// proposal is what the leader has staged in one batch.
type proposal struct {
	entries  int // the length of the log with the proposal
	tip      store.Tip
	streams  []string
	requests []*Request // those that still wait for a reply
	due      time.Time
}

func newReplication(m *Member) *replication {
	r := &replication{member: m, timer: time.NewTimer(time.Hour), staged: m.stagedAtStart, published: m.stagedAtStart}
	r.timer.Stop()
	m.published.Store(int64(r.published))
	return r
}

// followCluster takes up changes of the cluster: its log, its leader and replies to forwarded requests.
func (w *writer) followCluster() {
	w.lockCluster()
	w.unlockCluster()
}

// lockCluster locks the cluster and takes up its changes. It waits while the node is paused. It returns false if the
// node has ended.
func (w *writer) lockCluster() bool {
	r := w.replication
	r.member.gate.Wait(w.node.Stop)
	world := r.member.cluster.Lock()
	for world.Paused(r.member.id) && !r.member.ended {
		r.member.cluster.Unlock()
		r.member.gate.Wait(w.node.Stop)
		world = r.member.cluster.Lock()
	}
	if r.member.ended || !world.Up(r.member.id) {
		return false
	}
	s := world.Status(r.member.id)
	if r.leads && (!s.Leads || s.Term != r.term) {
		w.lostLeadership(&s)
	}
	r.leader, r.resigning = s.Leader, s.Resigning
	if err := w.applyLog(&s); err != nil {
		w.node.Log.LogAttrs(context.Background(), slog.LevelError, "cannot store the replicated log", slog.Any("err", err))
		return false
	}
	r.world = world
	world.Applied(r.member.id, r.staged)
	if s.Leads && !r.leads {
		w.becameLeader(&s)
	}
	w.receiveReplies()
	return true
}

// unlockCluster unlocks the cluster and sets the timer to the next deadline.
func (w *writer) unlockCluster() {
	r := w.replication
	w.flush()
	r.member.cluster.Unlock()
	var due time.Time
	if i := slices.IndexFunc(r.proposals, func(p proposal) bool { return slices.ContainsFunc(p.requests, (*Request).canTimeOut) }); i >= 0 {
		due = r.proposals[i].due
	}
	if len(r.forwarded) > 0 && (due.IsZero() || r.forwarded[0].due.Before(due)) {
		due = r.forwarded[0].due
	}
	if due.IsZero() {
		r.timer.Stop()
		return
	}
	r.timer.Reset(time.Until(due))
}

// canTimeOut reports whether a proposed request gets a reply at its deadline. Links wait until they are committed or the node
// no longer leads, so that the projections do not write them twice.
func (r *Request) canTimeOut() bool { return r.links == nil }

// applyLog stages the entries of the cluster's log that this node does not have yet, and publishes the committed ones.
// The leader takes all entries, the other nodes only committed ones.
func (w *writer) applyLog(s *quorum.Status) error {
	r := w.replication
	until := s.Committed
	if s.Leads {
		until = len(s.Log)
	}
	for ; r.staged < until; r.staged++ {
		e := s.Log[r.staged]
		w.streams = w.streams[:0]
		w.end = e.End
		w.skipIDs = true // a real node remembers only the ids that it has written as the leader
		err := w.put(e.Stored())
		w.skipIDs = false
		if err != nil {
			return err
		}
		r.proposals = append(r.proposals, proposal{entries: r.staged + 1, tip: r.member.store.Staged(), streams: slices.Clone(w.streams)})
	}
	w.publish(s.Committed)
	return nil
}

// publish makes proposals readable up to an entry of the log, and sends the replies for them.
func (w *writer) publish(entries int) {
	r := w.replication
	for len(r.proposals) > 0 && r.proposals[0].entries <= entries {
		p := r.proposals[0]
		r.proposals[0] = proposal{}
		r.proposals = r.proposals[1:]
		r.member.store.CommitTo(p.tip)
		r.published = p.entries
		w.streams = append(w.streams[:0], p.streams...)
		w.notifyFollowers()
		for _, request := range p.requests {
			w.reply(request)
		}
	}
	r.member.published.Store(int64(r.published))
}

// lostLeadership is called when this node is no longer the leader. Proposals that are not committed stay staged: the
// next leader either commits them, or this node has to start again without them. Their requests time out.
//
// A leader of a dialect before 20.10 publishes these proposals, although they may be lost, and may confirm them; see
// Rules.PublishesUncommitted. The groups end first, so that they do not see these events.
func (w *writer) lostLeadership(s *quorum.Status) {
	r := w.replication
	r.leads = false
	r.member.term.Store(0)
	w.node.events.LostLeadership()
	w.publish(s.Committed)
	for _, p := range r.proposals {
		for _, request := range p.requests {
			switch {
			case request.links != nil:
				request.NotReady = true
			case p.entries > s.Exposed || !w.rules(request).confirmsUncommitted():
				request.Answer = RefusedWrite(messages.CommitTimeout, -1)
			case request.Answer.Result != messages.Success: // the refusal may depend on events that will be lost
				request.NotReady = true
			}
		}
	}
	w.publish(s.Exposed)
	for i := range r.proposals {
		for _, request := range r.proposals[i].requests {
			w.reply(request)
		}
		r.proposals[i].requests = nil
	}
}

// becameLeader is called when this node has become the leader. Everything in its log is committed by then.
func (w *writer) becameLeader(s *quorum.Status) {
	r := w.replication
	r.leads, r.term = true, s.Term
	r.member.term.Store(s.Term)
	if err := w.node.events.BecameLeader(); err != nil {
		w.node.Log.LogAttrs(context.Background(), slog.LevelError, "cannot load persistent subscriptions", slog.Any("err", err))
	}
	if slices.ContainsFunc(s.Log, func(e *quorum.Entry) bool { return !e.Begins }) {
		return
	}
	w.beginBatch()
	r.records = r.records[:0]
	if err := w.stageFirst(); err == nil {
		w.proposeStaged(nil)
	}
}

// propose decides a batch and proposes it if this node is the leader. Otherwise it forwards the requests to the leader.
func (w *writer) propose(batch []*Request) {
	r := w.replication
	alive := w.lockCluster()
	defer w.unlockCluster()
	switch {
	case !alive: // the node has ended, and its connections are closed
		return
	case !r.leads || r.resigning || w.node.shuttingDown.Load():
		for _, request := range batch {
			w.redirect(request)
		}
		return
	}
	batch = slices.DeleteFunc(slices.Clone(batch), func(request *Request) bool {
		switch {
		case request.links != nil && request.links.Term != r.term:
			request.NotReady = true
		case request.isScavenge():
			w.refuseScavenge(request)
		default:
			return false
		}
		w.reply(request)
		return true
	})
	r.records = r.records[:0]
	if err := w.stageAll(batch); err != nil {
		w.failBatch(batch, err)
		return
	}
	w.transactions.endBatch(true)
	w.proposeStaged(batch)
}

// textNoScavenge is the reply to an operator who asks a node of a cluster for a scavenge.
const textNoScavenge = "An embedded cluster does not support scavenging."

func (r *Request) isScavenge() bool { return r.links == nil && r.Command == messages.ScavengeDatabase }

// refuseScavenge sets the reply to a request for a scavenge.
func (w *writer) refuseScavenge(r *Request) {
	atOnce := w.node.Dialect.Generation >= Generation50
	switch {
	case r.User.IsOperator():
		r.Refusal = textNoScavenge
	case atOnce:
		r.Scavenged = &pb.ScavengeDatabaseResponse{Result: pb.ScavengeDatabaseResponse_Unauthorized.Enum()}
	default:
		r.Scavenged = scavengeCompleted(pb.ScavengeDatabaseCompleted_Failed, textAccessDenied)
	}
}

// proposeStaged proposes what was staged for a batch.
func (w *writer) proposeStaged(batch []*Request) {
	r := w.replication
	p := proposal{entries: r.staged, tip: r.member.store.Staged(), due: w.timeouts.deadline(commitTimeout)}
	if len(r.records) > 0 {
		r.staged++
		p.entries, p.streams = r.staged, slices.Clone(w.streams)
	}
	for _, request := range batch {
		if request.Answer.Result == messages.CommitTimeout {
			w.replyAtTimeout(request)
		} else {
			p.requests = append(p.requests, request)
		}
	}
	r.proposals = append(r.proposals, p)
	if len(r.records) > 0 {
		r.world.Propose(r.member.id, &quorum.Entry{Commit: p.tip.Commit, End: p.tip.End, Records: slices.Clone(r.records)})
	}
	w.publish(r.world.Status(r.member.id).Committed)
}

// replyToOverdue replies to the requests that have waited too long for a majority or for the leader.
func (w *writer) replyToOverdue() {
	r := w.replication
	if !w.lockCluster() {
		w.unlockCluster()
		r.timer.Stop() // the requests are still overdue, so it would fire again at once
		return
	}
	now := time.Now()
	for i := range r.proposals {
		p := &r.proposals[i]
		if p.due.After(now) {
			break
		}
		p.requests = slices.DeleteFunc(p.requests, func(request *Request) bool {
			if !request.canTimeOut() {
				return false
			}
			request.Answer = RefusedWrite(messages.CommitTimeout, -1)
			w.reply(request)
			return true
		})
	}
	w.timeOutForwarded(now)
	w.unlockCluster()
}
