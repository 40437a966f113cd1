package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

// Behind a proxy, a connection outlives its node. So the bridge requests a probe at its start, after a GOAWAY, after an
// interrupted call, and when it has heard nothing for Config.PingInterval. Calls then wait in openWith until a probe
// has verified the node. The bridge ends if no call gets a reply for Config.PingTimeout. It also ends if the node was
// replaced: it may run on a backup now, and the client checks its checkpoints and caches only after a new connection.
//
// A node can also be replaced without a sign while no call is open. So a read that continues on a new call asks for a
// probe, and at most that read waits for it; see proof.go.

// health is what the bridge knows about its node.
type health struct {
	heardAt   atomic.Int64          // Bridge.now at the last reply
	requested atomic.Int64          // how often requestProbe was called
	verified  atomic.Int64          // the value of requested before the last probe that has succeeded
	asked     atomic.Int64          // how often a read has asked for a probe
	answered  atomic.Int64          // the value of asked before the last probe that has succeeded
	next      atomic.Pointer[probe] // the probe that ends next
	wake      chan struct{}         // has room for one value, which tells monitor to look at the counters
	hurry     chan struct{}         // likewise, and says that a call waits for a probe

	// instances has the members that are alive according to the last gossip, and is empty if the node refuses gossip. A
	// node gets a new id each time it starts.
	instances        atomic.Pointer[[]uuid.UUID]
	isListedAsLeader atomic.Bool // in that gossip, under Config.Addr

	compared int64 // the value of requested before the last comparison of the version; only for monitor
}

// probe is the result of a probe, which all waiting calls share.
type probe struct {
	done chan struct{} // closed when err is set
	err  error
}

// probePause is the time between two probes, unless the first one has succeeded and a call waits for the second.
const probePause = 250 * time.Millisecond

var errReplaced = errors.New("the server behind this address was restarted or replaced")

// now returns the age of the bridge. Unlike a time, it fits into an atomic integer.
func (b *Bridge) now() int64 { return int64(time.Since(b.begun)) }

// since returns how long ago now has returned a value.
func (b *Bridge) since(now int64) time.Duration { return time.Duration(b.now() - now) }

// requestProbe makes the bridge probe its node. New calls wait for that probe.
func (b *Bridge) requestProbe() {
	b.health.requested.Add(1)
	signal(b.health.wake)
}

// askForProbe asks for a probe that begins from now on, and returns the argument for waitForAnswer. Unlike
// requestProbe, it makes no other call wait.
func (h *health) askForProbe() (asked int64) {
	asked = h.asked.Add(1)
	signal(h.wake)
	return asked
}

// waitForAnswer waits until a probe of askForProbe has found the same node.
func (h *health) waitForAnswer(ctx context.Context, asked int64) error {
	return h.waitUntil(ctx, &h.answered, asked, beforeReply)
}

// waitPoint says where a call waits for a probe.
type waitPoint int

const (
	beforeChange waitPoint = iota // a change is not sent yet, so it fails with the probe
	beforeReply                   // the node may have carried out the request, so the call waits for the next probe
)

// waitForProbe waits until the probes that were requested so far have verified the node.
func (h *health) waitForProbe(ctx context.Context, at waitPoint) error {
	return h.waitUntil(ctx, &h.verified, h.requested.Load(), at)
}

// waitUntil waits until probes have raised a counter to a value.
func (h *health) waitUntil(ctx context.Context, counter *atomic.Int64, value int64, at waitPoint) error {
	for p := h.next.Load(); counter.Load() < value; p = h.next.Load() {
		signal(h.hurry)
		select {
		case <-p.done:
		case <-ctx.Done():
			return ErrNoReply
		}
		if p.err != nil && at == beforeChange {
			return notSent(p.err)
		}
	}
	return nil
}

// monitor runs until the bridge ends, and ends it when the node is lost.
func (b *Bridge) monitor() {
	h := &b.health
	untilIdle := func() time.Duration { return b.cfg.PingInterval - b.since(h.heardAt.Load()) }
	for b.ctx.Err() == nil {
		if h.verified.Load() < h.requested.Load() {
			b.waitForReply()
			select { // a probe may make the next one necessary, for example if a proxy sends GOAWAY for each call
			case <-b.ctx.Done():
			case <-h.hurry:
			case <-time.After(probePause):
			}
			continue
		}
		if h.answered.Load() < h.asked.Load() {
			if b.probe(b.cfg.Timeout) != nil {
				b.requestProbe()
			}
			continue
		}
		select {
		case <-b.ctx.Done():
		case <-h.wake:
		case <-h.hurry:
		case <-time.After(untilIdle()):
			if limit := untilIdle(); limit > 0 {
				_ = b.probe(limit) // a proxy may change the node without a sign. No call waits for this probe
			} else {
				b.requestProbe()
			}
		}
	}
}

// waitForReply probes until a call has a reply. It ends the bridge after Config.PingTimeout.
func (b *Bridge) waitForReply() {
	heardAt := b.health.heardAt.Load()
	deadline := time.Now().Add(b.cfg.PingTimeout)
	lost := fmt.Errorf("the server has not replied for %v", b.cfg.PingTimeout)
	last := lost
	for time.Until(deadline) > 0 {
		partialReads := b.partialReads.Load()
		err := b.probe(time.Until(deadline))
		if err == nil || pause.For(b.ctx, min(probePause, time.Until(deadline))) != nil {
			return
		}
		kind, _ := kindOf(err)
		switch {
		case b.health.heardAt.Load() != heardAt:
			return
		case kind == undecided:
			last = fmt.Errorf("%w: %w", lost, err)
		case kind != noStatus: // a refusal is a reply
			return
		case b.partialReads.Load() != partialReads:
			// On a slow link, a large reply keeps arriving after its call has timed out, and the reply to the probe waits behind
			// it.
			return
		}
	}
	b.fail(last)
}

// probe verifies the node, or ends the bridge if the node was replaced. Only monitor calls it.
func (b *Bridge) probe(limit time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(b.ctx, min(limit, b.cfg.Timeout))
	defer cancel()
	h := &b.health
	requested := h.requested.Load()
	asked := h.asked.Load()
	if h.compared < requested { // so a rate limit need not let two calls in a row pass
		err = b.compareVersion(ctx)
	}
	if err == nil {
		h.compared = requested
		err = b.compareInstances(ctx)
	}
	kind, _ := kindOf(err)
	isDown := kind == undecided || kind == notReady
	mayBeRestored := isDown && h.verified.Load() > 0 && len(b.Instances()) == 0 // without gossip, any outage may hide that
	switch {
	case err == nil:
		h.verified.Store(requested)
		h.answered.Store(asked)
	case errors.Is(err, errReplaced), mayBeRestored:
		b.fail(err)
	}
	p := h.next.Swap(&probe{done: make(chan struct{})})
	p.err = err
	close(p.done)
	return err
}

// compareVersion returns errReplaced if the node has another version now, because the rules for its calls depend on it.
func (b *Bridge) compareVersion(ctx context.Context) error {
	var features rpcpb.Features
	err := b.unary(ctx, sender{isProbe: true}, methodFeatures, &rpcpb.Empty{}, &features)
	if err == nil && parseVersion(features.GetVersion()) != b.node.version {
		return errReplaced
	}
	return err
}

// compareInstances returns errReplaced if all nodes of the last gossip have ended, as they must for a restore. It also
// does if the node has begun or ceased to refuse gossip.
func (b *Bridge) compareInstances(ctx context.Context) error {
	h := &b.health
	before := b.Instances()
	var gossip rpcpb.Gossip
	err := b.unary(ctx, sender{isProbe: true}, rpc.MethodGossip, &rpcpb.Empty{}, &gossip)
	kind, _ := kindOf(err)
	refusesGossip := kind == unauthenticated || kind == denied || kind == forbidden || kind == failed
	if refusesGossip {
		err = nil
		if len(before) > 0 {
			err = b.compareVersion(ctx) // a proxy that refuses all calls says nothing about the node
		}
	}
	if err != nil {
		return err
	}
	var alive []uuid.UUID
	isSame := h.verified.Load() == 0 && len(before) == 0
	for _, m := range gossip.GetMembers() {
		id := rpc.ParseUUID(m.GetInstance()) // that of a seed is zero until it replies
		if m.GetAlive() && id != uuid.Nil {
			alive = append(alive, id)
			isSame = isSame || slices.Contains(before, id)
		}
	}
	if !isSame && len(alive)+len(before) > 0 {
		return errReplaced
	}
	h.instances.Store(&alive)
	h.isListedAsLeader.Store(isLeaderIn(&gossip, b.cfg.Addr))
	return nil
}

// Instances returns the IDs by which another bridge can recognize the cluster of this one; see Config.Instances.
func (b *Bridge) Instances() []uuid.UUID { return *b.health.instances.Load() }
