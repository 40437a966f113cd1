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

// Behind a proxy, a connection outlives its node. So the bridge probes the node after a GOAWAY, after an interrupted
// call, and when it has heard nothing for Config.PingInterval. The node is lost if no call gets a reply for
// Config.PingTimeout. It is also lost if it was replaced: it may run on a backup now, and the client checks its
// checkpoints and caches only after a new connection.

// health is what the bridge knows about its node.
type health struct {
	heardAt atomic.Int64  // Bridge.now at the last reply
	doubts  atomic.Int64  // how often there was a reason for a probe
	cleared atomic.Int64  // the value of doubts before the last probe that has succeeded
	wake    chan struct{} // has room for one value, which tells monitor to probe

	probing   chan struct{} // has a value during a probe; guards instances
	instances []uuid.UUID   // of the last gossip. A node gets a new id each time it starts
}

// probePause is the least time between two probes of monitor.
const probePause = 250 * time.Millisecond

var errReplaced = errors.New("the server behind this address was restarted or replaced")

// now returns the age of the bridge. Unlike a time, it fits into an atomic integer.
func (b *Bridge) now() int64 { return int64(time.Since(b.begun)) }

// since returns how long ago now has returned a value.
func (b *Bridge) since(now int64) time.Duration { return time.Duration(b.now() - now) }

// doubt makes the bridge probe its node.
func (b *Bridge) doubt() {
	b.health.doubts.Add(1)
	select {
	case b.health.wake <- struct{}{}:
	default:
	}
}

// monitor runs until the bridge ends, and ends it when the node is lost.
func (b *Bridge) monitor() {
	h := &b.health
	idle := time.NewTimer(b.cfg.PingInterval) // first, because the node may already be silent during the next call
	defer idle.Stop()
	ctx, cancel := context.WithTimeout(b.ctx, b.cfg.PingTimeout)
	h.probing <- struct{}{}
	_ = b.compareInstances(ctx) // if it fails, the first probe learns them
	<-h.probing
	cancel()
	for b.ctx.Err() == nil {
		select {
		case <-b.ctx.Done():
			return
		case <-h.wake:
		case <-idle.C:
			if silence := b.since(h.heardAt.Load()); silence < b.cfg.PingInterval {
				idle.Reset(b.cfg.PingInterval - silence)
				continue
			}
			h.doubts.Add(1)
		}
		if err := b.waitForReply(); err != nil {
			b.fail(err)
		}
		idle.Reset(b.cfg.PingInterval)
		_ = pause.For(b.ctx, probePause)
	}
}

// waitForReply probes until a call has a reply. It returns an error after Config.PingTimeout.
func (b *Bridge) waitForReply() error {
	ctx, cancel := context.WithTimeout(b.ctx, b.cfg.PingTimeout)
	defer cancel()
	heardAt := b.health.heardAt.Load()
	lost := fmt.Errorf("the server has not replied for %v", b.cfg.PingTimeout)
	for last := lost; ; {
		err := b.checkHealth(ctx)
		kind, _ := kindOf(err)
		if err == nil || kind == busy || kind == notReady || b.health.heardAt.Load() != heardAt {
			return nil
		}
		if kind != noStatus {
			last = fmt.Errorf("%w: %w", lost, err)
		}
		if pause.For(ctx, probePause) != nil {
			return last
		}
	}
}

// checkHealth probes the node, unless that was done since the last doubt. Calls that continue earlier work wait for it.
func (b *Bridge) checkHealth(ctx context.Context) error {
	h := &b.health
	doubts := h.doubts.Load()
	if h.cleared.Load() >= doubts {
		return nil
	}
	select {
	case h.probing <- struct{}{}:
	case <-ctx.Done():
		return errNoReply
	}
	defer func() { <-h.probing }()
	if h.cleared.Load() >= doubts {
		return nil
	}
	doubts = h.doubts.Load()
	ctx, cancel := context.WithTimeout(ctx, b.cfg.Timeout)
	defer cancel()
	if err := b.compareVersion(ctx); err != nil {
		return err
	}
	if err := b.compareInstances(ctx); err != nil {
		return err
	}
	h.cleared.Store(doubts)
	return nil
}

// compareVersion ends the bridge if the node has another version now, because the rules for its calls depend on it.
func (b *Bridge) compareVersion(ctx context.Context) error {
	var features rpcpb.Features
	err := b.unary(ctx, sender{anonymous: true}, methodFeatures, &rpcpb.Empty{}, &features)
	if err == nil && parseVersion(features.GetVersion()) != b.node.version {
		b.fail(errReplaced)
		return errNoReply
	}
	return unlessRefused(err)
}

// compareInstances ends the bridge if all nodes of the last gossip have ended. A restore needs that.
func (b *Bridge) compareInstances(ctx context.Context) error {
	var gossip rpcpb.Gossip
	if err := b.unary(ctx, sender{anonymous: true}, rpc.MethodGossip, &rpcpb.Empty{}, &gossip); err != nil {
		return unlessRefused(err)
	}
	var alive []uuid.UUID
	for _, m := range gossip.GetMembers() {
		if id := rpc.ParseUUID(m.GetInstance()); m.GetAlive() && id != uuid.Nil { // the id of a seed is zero until it replies
			alive = append(alive, id)
		}
	}
	known := b.health.instances
	if len(known) > 0 && len(alive) > 0 && !slices.ContainsFunc(alive, func(id uuid.UUID) bool { return slices.Contains(known, id) }) {
		b.fail(errReplaced)
		return errNoReply
	}
	if len(alive) > 0 {
		b.health.instances = alive
	}
	return nil
}

// unlessRefused returns nil for a final refusal of a probe. The node is there, although it does not say who it is.
func unlessRefused(err error) error {
	if kind, _ := kindOf(err); kind == unauthenticated || kind == denied || kind == forbidden || kind == failed {
		return nil
	}
	return err
}
