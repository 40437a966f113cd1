package chief

import (
	"context"
	"fmt"
	"strconv"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Optional headers of ProcessCommand.
const (
	// IdempotencyKeyHeader carries a client-chosen string that identifies one command for an entity. If the command is
	// retried with the same key, through any process, it is not handled again and the client receives the original
	// result. A key is remembered as long as the command's last event exists, and Config.KeyWindow covers removed
	// events. A command that failed or produced no events stores no key, so its retry is handled normally.
	//
	// The first command with a key that a process gets for an entity may read all its events. If Config.Timeout ends
	// that search, the command stores nothing, and the next one in the process continues it.
	IdempotencyKeyHeader = "chief-idempotency-key"
	// ExpectedRevisionHeader carries the revision that the entity must have, as a decimal number, or 0 for an entity
	// without a state. If the revision differs, the command fails with ABORTED.
	ExpectedRevisionHeader = "chief-expected-revision"
)

// maxKeyLength is the maximum length of an idempotency key, in bytes.
const maxKeyLength = 255

// conditions holds the optional request headers that can keep a command from being applied.
type conditions struct {
	key      string // the idempotency key, or empty if there is none
	revision int64  // the expected revision, or -1 if any revision is acceptable
}

func conditionsOf(ctx context.Context) (conditions, error) {
	c := conditions{revision: -1}
	switch keys := metadata.ValueFromIncomingContext(ctx, IdempotencyKeyHeader); {
	case len(keys) == 0:
	case len(keys) > 1 || keys[0] == "" || len(keys[0]) > maxKeyLength:
		return c, status.Errorf(codes.InvalidArgument, "%s must be a single value of 1 to %d bytes", IdempotencyKeyHeader, maxKeyLength)
	case !utf8.ValidString(keys[0]):
		return c, status.Errorf(codes.InvalidArgument, "%s must be UTF-8, got %q", IdempotencyKeyHeader, keys[0])
	default:
		c.key = keys[0]
	}

	if revisions := metadata.ValueFromIncomingContext(ctx, ExpectedRevisionHeader); len(revisions) > 0 {
		n, err := strconv.ParseUint(revisions[0], 10, 32)
		if len(revisions) > 1 || err != nil {
			return c, status.Errorf(codes.InvalidArgument, "%s must be a single revision number, got %q", ExpectedRevisionHeader, revisions)
		}
		c.revision = int64(n)
	}
	return c, nil
}

// check returns an error if the entity does not have the expected revision.
func (c conditions) check(e entity) error {
	if now := int64(e.meta.GetRevisionNumber()); c.revision >= 0 && c.revision != now {
		return failure(codes.Aborted, ReasonNotStored, fmt.Sprintf("the entity is at revision %d, but the command expects %d", now, c.revision))
	}
	return nil
}
