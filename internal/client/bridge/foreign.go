package bridge

import (
	"context"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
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

// maxKeptFailures is maxFailures for a subscription that the bridge keeps. The pauses between the calls add up to 30 s.
const maxKeptFailures = 16

// keepsSubscription reports whether the client expects this subscription to last. A TCP server never ends one to a stream or
// $all, and foreign clients take SubscriptionDropped for their own wish.
func (r *request) keepsSubscription() bool {
	return r.cfg.ForeignClient && r.subscription.confirmed && r.command != messages.ConnectToPersistentSubscription
}

// resumes reports whether a subscription gets another call after an error, and so many failed calls in a row.
func (r *request) resumes(ctx context.Context, f *feed, err error, failures int) bool {
	resumes := isInterrupted(err) && failures < maxFailures
	kind, _ := kindOf(err)
	if r.keepsSubscription() {
		resumes = kind != denied && kind != unauthenticated && kind != deleted && failures < maxKeptFailures
	}
	switch {
	case !resumes && f.end.Load() != messages.DeletedNumber:
		r.warn(ctx, "subscription dropped", f.stream, slog.Any("err", err))
	case resumes && failures <= 1 && !isInterrupted(err):
		r.warn(ctx, "the server ended a subscription; resuming it", f.stream, slog.Any("err", err))
	}
	return resumes
}

// closeGap is called when a subscription to a stream has skipped the events between last and next. A node does that when the
// subscription falls behind: it then reads the stream, and a read leaves out expired, truncated and deleted events. closeGap
// sends those that can still be read, and logs the others. It returns how far it has come, which is next-1 unless a read fails.
func (r *request) closeGap(ctx context.Context, stream string, resolve bool, last, next int64) int64 {
	r.send(r.out)
	r.out = r.out[:0]
	skipTo := func(number int64) {
		if number > last+1 {
			r.warn(ctx, "a subscription missed events that were removed before the server sent them", stream,
				slog.Int64("first", last+1), slog.Int64("last", number-1))
		}
		last = number - 1
	}
	limited, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	reader := &request{Bridge: r.Bridge, sender: r.sender, id: r.id, subscription: r.subscription}
	_, err := reader.read(limited, inStream(stream, last+1, false, resolve), max(next-last, serverPage), func() bool {
		if reader.got.Content != rpc.HasEvent {
			return true
		}
		number := reader.got.Event.Original().Number
		if number > last && number < next {
			skipTo(number)
			reader.pushEvent()
			reader.send(reader.out)
			reader.out, last = reader.out[:0], number
		}
		return number < next-1
	})
	if kind, _ := kindOf(err); err == nil || kind == deleted {
		skipTo(next)
	}
	return last
}
