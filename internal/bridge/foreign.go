package bridge

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore/messages"
)

// This file has what only the gateway needs, whose clients are not ours.

// Close ends the bridge. Serve returns cause, unless the bridge has ended before.
func (b *Bridge) Close(cause error) { b.fail(cause) }

// HasRoomFor reports whether a command would leave the bridge with at most limit subscriptions. It first waits for the
// frames that are being sent, because a subscription that has ended keeps its memory until its last frame is sent.
func (b *Bridge) HasRoomFor(c messages.Command, limit int) bool {
	if commands[c].lasting == nil {
		return true
	}
	b.turn <- struct{}{}
	<-b.turn
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.subscriptions) < limit
}

// holdSubscription calls Config.Interrupted if the node has ended a subscription that a TCP server would not end. It
// then waits until the client unsubscribes or the bridge ends, so that the client gets no SubscriptionDropped.
func (r *request) holdSubscription(ctx context.Context, err error) {
	kind, _ := kindOf(err)
	isPlain := r.command == messages.SubscribeToStream || r.command == messages.FilteredSubscribeToStream
	if r.cfg.Interrupted == nil || !isPlain || !r.subscription.confirmed || kind == denied || ctx.Err() != nil {
		return
	}
	if kind != deleted { // a hard-deleted stream gets no further events
		r.cfg.Interrupted(fmt.Errorf("the server has ended a subscription: %v", err)) //nolint:errorlint // io.EOF would stand for the client
	}
	<-ctx.Done()
}

// isAfterPage reports whether an event number is beyond those that a read asks for.
func isAfterPage(m *messages.StreamRead, number int64) bool {
	if m.Backward {
		return m.From >= 0 && m.From-number >= int64(m.Count)
	}
	return number-m.From >= int64(m.Count)
}
