package chief

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Optional headers of ProcessCommand.
const (
	// IdempotencyKeyHeader carries a client-chosen string that identifies one command for an entity. If the command is
	// retried with the same key, through any process, it is not handled again and the client receives the original
	// result. Config.KeyWindow sets how long keys are remembered. A command that failed or produced no events stores no
	// key, so its retry is handled normally.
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

// resultOf detects a retried command by its idempotency key. If a recent command had the same key, it returns the
// entity as that command left it, and true.
func (s *Service) resultOf(ctx context.Context, key string, e entity) (entity, bool, error) {
	for i := len(e.keys.GetKeyHashes()) - 1; i >= 0 && key != ""; i-- {
		if e.keys.GetKeyHashes()[i] != hash(key) || i >= len(e.keys.GetKeyRevisions()) {
			continue
		}

		revision := e.keys.GetKeyRevisions()[i]
		if e.keys.GetIdempotencyKey() == key && revision == e.meta.GetRevisionNumber() {
			return e, true, nil
		}

		// So far, only the hash of the idempotency key matches, which could be a collision. Read the event that stores
		// the earlier command's full key.
		id := e.meta.GetEntityId()
		stored, err := s.readRevision(ctx, id, revision)
		if errors.Is(err, eventstore.ErrEventNotFound) || errors.Is(err, eventstore.ErrStreamNotFound) {
			return e, false, status.Errorf(codes.AlreadyExists, "the command was already processed, but its result, revision %d, has been deleted", revision)
		}
		if err != nil {
			return e, false, err
		}

		var first entity
		if err := first.decode(id, stored.Original()); err != nil {
			return e, false, err
		}
		if first.keys.GetIdempotencyKey() == key {
			return first, true, nil
		}
	}
	return e, false, nil
}

// encodeKeys encodes the idempotency keys of recent commands, to be stored with this command's last event. It copies
// the hashes of earlier keys from before, and adds key. Hashes more than Config.KeyWindow events old are dropped.
func (s *Service) encodeKeys(key string, revision uint32, before *chiefpb.StoredMetadata) ([]byte, error) {
	m := &chiefpb.StoredMetadata{IdempotencyKey: key}
	for i, r := range before.GetKeyRevisions() {
		if i < len(before.GetKeyHashes()) && int64(r) > int64(revision)-int64(s.cfg.KeyWindow) {
			m.KeyHashes = append(m.KeyHashes, before.GetKeyHashes()[i])
			m.KeyRevisions = append(m.KeyRevisions, r)
		}
	}

	if key != "" {
		m.KeyHashes = append(m.KeyHashes, hash(key))
		m.KeyRevisions = append(m.KeyRevisions, revision)
	}
	return proto.Marshal(m)
}

func hash(key string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(key))
	return h.Sum64()
}
