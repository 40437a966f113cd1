package eventstore

import (
	"context"
	"errors"
	"fmt"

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
		_, err := c.changeMetadata(ctx, stream, o, func(m *StreamMetadata) (bool, error) {
			if m.SoftDeleted() {
				return false, ErrStreamNotFound
			}
			if number <= m.TruncateBefore {
				return false, nil
			}
			m.TruncateBefore = number
			return true, c.checkTruncation(ctx, stream, number, o)
		})
		return err
	})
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

// Undelete restores a soft-deleted stream with those of its events that have not been scavenged. The metadata that it
// had before the delete is not restored. Undelete does nothing if the metadata that it reads does not show a soft
// delete. Without [RequireLeader] it reads the connected node's copy, which may not have a recent delete yet.
//
// The ACL is lost too, so the events become readable for all whom the default ACL allows. Setting the ACL first does
// not help, because that recreates the stream without them. To restore a protected stream, call SetMetadata twice with
// its ACL instead: first with [Any], and then with the Last of that result plus 1.
//
// It makes two writes, and a failure between them leaves the stream truncated. The error then says how to finish.
func (c *Client) Undelete(ctx context.Context, stream string, opts ...CallOption) error {
	op := c.newOperation("undelete", stream, opts, checkMetadataOf(stream))
	return op.do(ctx, func(o callOptions) error { return c.undelete(ctx, stream, o) })
}

func (c *Client) undelete(ctx context.Context, stream string, o callOptions) error {
	// Undelete takes two metadata writes. This first one recreates the stream, but the old events stay hidden.
	deleted := false
	m, err := c.changeMetadata(ctx, stream, o, func(m *StreamMetadata) (bool, error) {
		deleted = m.SoftDeleted()
		m.TruncateBefore = 0
		return deleted, nil
	})
	if deleted && MaybeApplied(err) {
		return unfinishedUndelete(err)
	}
	if err != nil || !deleted {
		return err
	}

	// Write our metadata a second time, to make the old events visible. The server reacted to our first write by adding
	// metadata that hides them, which is why we expect the version to be one higher.
	_, err = c.SetMetadata(ctx, stream, m.Version+1, m, o)
	if errors.Is(err, ErrWrongExpectedVersion) && !MaybeApplied(err) {
		return nil // another client has written newer metadata, so leave it in place
	}
	return unfinishedUndelete(err)
}

// unfinishedUndelete extends err with advice on how to finish an Undelete that failed halfway. The old events may still
// be hidden then. The advice names SetMetadata, because Client.TruncateBefore can only hide more events.
// It returns nil if err is nil.
func unfinishedUndelete(err error) error {
	var op *OpError
	if !errors.As(err, &op) {
		return err
	}
	advised := *op
	advised.Err = fmt.Errorf("%w; call Undelete again, and if the events stay hidden, "+
		"call SetMetadata with the stream's Metadata and its field TruncateBefore set to 0", op.Err)
	return &advised
}
