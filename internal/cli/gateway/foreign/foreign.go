// Package foreign serves reads and subscriptions for the gateway's third-party clients. They depend on the exact
// replies of a TCP server, which our own client does not. docs/maintainers/grpc.md explains the rules.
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

// client serves the reads of one connected application that uses a client library other than ours.
type client struct {
	timeout time.Duration // how long a read waits for data from the server
	log     *slog.Logger

	reads, smallReads, largeReads chan struct{} // semaphores that limit concurrent reads: all, small and large
}

// New returns the bridge.Foreign for one client. smallReads is how many small reads may run at a time.
func New(timeout time.Duration, smallReads int, log *slog.Logger) bridge.Foreign {
	return &client{
		timeout:    timeout,
		log:        log,
		reads:      make(chan struct{}, maxReads),
		smallReads: make(chan struct{}, smallReads),
		largeReads: make(chan struct{}, 1),
	}
}

func (c *client) Warn(ctx context.Context, message, stream string, attributes ...slog.Attr) {
	attributes = append(attributes, slog.String("stream", cmp.Or(stream, "$all")))
	c.log.LogAttrs(ctx, slog.LevelWarn, message, attributes...) //nolint:sloglint // the callers pass constants
}

// maxFailures is the number of consecutive failed gRPC calls after which a subscription is dropped. The retry delays
// add up to 30 s by then.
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

// serverPage is the number of events that a server reads internally in one batch.
const serverPage = 32

// CloseGap sends a subscriber the events between last and next that the server skipped, and logs any that no longer
// exist. It returns the event number up to which the gap is closed, which is next-1 unless the read fails.
//
// Gaps arise when a subscription falls behind. The server then reads the stream, which omits expired, truncated and
// deleted events.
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
