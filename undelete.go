package eventstore

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
)

// Undelete restores a soft-deleted stream with those of its events that have not been scavenged. The metadata that it
// had before the delete is not restored. Undelete does nothing if the metadata that it reads does not show a soft
// delete. Without [RequireLeader] it reads the connected node's copy, which may not have a recent delete yet.
//
// It makes two writes, between which the stream exists but its events are hidden. If it fails there, call it again,
// from any process. If another client changes the metadata in between, the error says how to finish.
//
// The ACL is lost too, so the events become readable for all whom the default ACL allows. Setting the ACL first does
// not help, because that recreates the stream without them. To restore a protected stream, call SetMetadata twice with
// its ACL instead: first with [Any], and then with the Last of that result plus 1.
func (c *Client) Undelete(ctx context.Context, stream string, opts ...CallOption) error {
	return c.newOperation("undelete", stream, opts, checkMetadataOf(stream)).do(ctx, func(o callOptions) error {
		u := undeletion{c: c, stream: stream, options: o}
		err := c.untilUndisturbed(ctx, func() error { return u.attempt(ctx) })
		if err == nil || !u.hasBegun {
			return err
		}

		if !errors.Is(err, errUndeleteDisturbed) {
			err = withAdvice(err, "call Undelete again to finish")
		}
		return inDoubt(err)
	})
}

// keyUndelete is the key of stream metadata with which the first write of Undelete marks the stream. Its value is the
// version that the server gives to its copy of that write, which hides the old events. So the mark is void as soon as
// anybody else writes the metadata.
const keyUndelete = "unfinishedUndelete"

var errUndeleteDisturbed = errors.New("another client has written metadata that hides the old events; to show them, " +
	"call SetMetadata with the stream's Metadata and its field TruncateBefore set to 0")

// undeletion is one call of Undelete.
type undeletion struct {
	c       *Client
	stream  string
	options callOptions // of its steps

	hasBegun bool // the stream may have been recreated by this call, or by an Undelete that it finishes
}

// attempt reads the metadata, and makes the writes that are missing.
func (u *undeletion) attempt(ctx context.Context) error {
	m, err := u.c.metadataAfterAppends(ctx, u.stream, u.options)
	switch {
	case err != nil:
		return err
	case m.SoftDeleted():
		if err := u.recreate(ctx, &m); err != nil {
			return err
		}
	case string(m.Custom[keyUndelete]) == string(undeleteMark(m.Version)):
		u.hasBegun = true
	case u.hasBegun && m.TruncateBefore > 0: // we cannot tell whether the other client meant to truncate
		return errUndeleteDisturbed
	default:
		return nil
	}

	m.TruncateBefore = 0
	delete(m.Custom, keyUndelete)
	_, err = u.c.SetMetadata(ctx, u.stream, m.Version, m, u.options)
	return err
}

// recreate makes the first write. It sets m.Version to that of the second event, which the server adds.
func (u *undeletion) recreate(ctx context.Context, m *StreamMetadata) error {
	deleted := m.Version
	m.Version += 2
	m.TruncateBefore = 0
	if m.Custom == nil {
		m.Custom = make(map[string]json.RawMessage)
	}
	m.Custom[keyUndelete] = undeleteMark(m.Version)

	_, err := u.c.SetMetadata(ctx, u.stream, deleted, *m, u.options)
	if err == nil || MaybeApplied(err) {
		u.hasBegun = true
	}
	return err
}

func undeleteMark(version ExpectedVersion) json.RawMessage {
	return strconv.AppendInt(nil, int64(version), 10)
}
