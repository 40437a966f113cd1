package eventstore

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/internal/client/transport"
)

// TruncateBefore hides the events of a stream that have lower numbers than number, so that a scavenge can remove them
// permanently. It keeps all other keys of the metadata but $tmp, and does nothing if the stream is already truncated
// further. For a soft-deleted stream the error is [ErrStreamNotFound].
//
// A number above that of the next event would also hide events that are appended later. The error is then
// [ErrArgument], or ErrStreamNotFound for a stream without events, provided that the user may read the stream.
//
// Without [RequireLeader], it decides on the connected node's copy of the metadata, which may be behind the leader's,
// and cannot check the number.
func (c *Client) TruncateBefore(ctx context.Context, stream string, number int64, opts ...CallOption) error {
	op := c.newOperation("truncate", stream, opts, checkTruncateBefore(number), checkMetadataOf(stream))
	return op.do(ctx, func(o callOptions) error {
		return c.untilUndisturbed(ctx, func() error { return c.truncate(ctx, stream, number, o) })
	})
}

// truncate makes one attempt of TruncateBefore.
func (c *Client) truncate(ctx context.Context, stream string, number int64, o callOptions) error {
	m, err := c.metadataAfterAppends(ctx, stream, o)
	switch {
	case err != nil:
		return err
	case m.SoftDeleted():
		return ErrStreamNotFound
	case number <= m.TruncateBefore:
		return nil
	}

	if err := c.checkTruncation(ctx, stream, number, o); err != nil {
		return err
	}

	m.TruncateBefore = number
	_, err = c.SetMetadata(ctx, stream, m.Version, m, o)
	return err
}

func checkTruncateBefore(number int64) error {
	if number < 0 || number == softDeleted || number == softDeleted32 {
		return argument("event number must be 0 to %d, but not %d, got %d; to hide all events, use Delete",
			int64(softDeleted-1), softDeleted32, number)
	}
	return nil
}

// checkTruncation returns an error if hiding the events before number would also hide future events.
func (c *Client) checkTruncation(ctx context.Context, stream string, number int64, o callOptions) error {
	if o.anyNode { // a follower may lack the newest events
		return nil
	}

	// Read beyond the end, so that the reply has no event.
	page, err := c.ReadPage(ctx, stream, At(softDeleted32-1), 1, o, RawLinks())
	if transport.IsDeniedByNode(err) {
		return nil
	}
	if err != nil {
		return err
	}

	last := page.Last
	if last < 0 { // over gRPC, older servers do not report it
		e, err := c.LastEvent(ctx, stream, o, RawLinks())
		if errors.Is(err, ErrEventNotFound) || errors.Is(err, ErrStreamNotFound) { // all events are hidden already
			return nil
		}
		if err != nil {
			return err
		}
		last = e.Original().Number
	}

	if number > last+1 {
		return argument("the last event is %d, so truncating before %d would hide events that are "+
			"appended later: pass at most %d", last, number, last+1)
	}
	return nil
}
