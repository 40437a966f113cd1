// Package foreign makes a bridge reply as a TCP server does, where the clients of the gateway depend on that and our own
// client does not. docs/maintainers/grpc.md explains the rules.
package foreign

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
)

// client implements bridge.Foreign.
type client struct {
	timeout time.Duration // for which the node may be silent
	log     *slog.Logger

	reads, smallReads, largeReads chan struct{} // each has a value for each read of its kind
}

// New returns the bridge.Foreign for one client. smallReads is how many small reads may run at a time.
func New(timeout time.Duration, smallReads int, log *slog.Logger) bridge.Foreign {
	return &client{
		timeout: timeout, log: log,
		reads: make(chan struct{}, maxReads), smallReads: make(chan struct{}, smallReads), largeReads: make(chan struct{}, 1),
	}
}

func (c *client) Warn(ctx context.Context, message, stream string, attributes ...slog.Attr) {
	attributes = append(attributes, slog.String("stream", cmp.Or(stream, "$all")))
	c.log.LogAttrs(ctx, slog.LevelWarn, message, attributes...) //nolint:sloglint // the callers pass constants
}

// maxFailures is after how many failed calls in a row a subscription ends. The pauses between them add up to 30 s.
const maxFailures = 16

func (c *client) Resumes(ctx context.Context, stream string, err error, failures int) bool {
	if bridge.IsDenied(err) || bridge.IsUnauthenticated(err) || bridge.IsDeleted(err) || failures >= maxFailures {
		return false
	}
	if failures <= 1 && !bridge.IsInterrupted(err) {
		c.Warn(ctx, "the server ended a subscription; resuming it", stream, slog.Any("err", err))
	}
	return true
}

// serverPage is how many events a server reads at a time.
const serverPage = 32

// CloseGap logs the events that cannot be read, and returns next-1 unless the read fails. A node skips events when a
// subscription falls behind: it then reads the stream, and a read leaves out expired, truncated and deleted events.
func (c *client) CloseGap(ctx context.Context, r bridge.Reader, stream string, resolve bool, last, next int64) int64 {
	skipTo := func(number int64) {
		if number > last+1 {
			c.Warn(ctx, "a subscription missed events that were removed before the server sent them", stream,
				slog.Int64("first", last+1), slog.Int64("last", number-1))
		}
		last = number - 1
	}
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	err := r.ReadStream(limited, &messages.StreamRead{Stream: stream, ResolveLinks: resolve}, last+1, max(next-last, serverPage), func() bool {
		if r.Got().Content != rpc.HasEvent {
			return true
		}
		number := r.Got().Event.Original().Number
		if number > last && number < next {
			skipTo(number)
			r.PushEvent()
			last = number
		}
		return number < next-1
	})
	if err == nil || bridge.IsDeleted(err) {
		skipTo(next)
	}
	return last
}
