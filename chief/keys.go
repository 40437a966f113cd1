package chief

import (
	"context"
	"errors"
	"hash/fnv"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// A command with an idempotency key is handled only after all events of its entity were searched for the key. The last
// event of each command also has the hashes of the recent keys. They answer most retries without a search, and are all
// that is left of a key whose own event was removed.

// keyCacheBytes limits the memory for the keys that searches have found, each of which takes about 10 bytes.
const keyCacheBytes = 16 << 20

// resultOf detects a retried command by its idempotency key. If an earlier command had the same key, it returns the
// entity as that command left it, and true. e is the entity's current state.
func (s *Service) resultOf(ctx context.Context, t *engine.Turn[struct{}], key string, e entity) (entity, bool, error) {
	switch key {
	case "":
		return e, false, nil
	case e.keys.GetIdempotencyKey():
		return e, true, nil
	}

	id, hashes, revisions := e.meta.GetEntityId(), e.keys.GetKeyHashes(), e.keys.GetKeyRevisions()
	for i, revision := range slices.Backward(revisions) {
		if i >= len(hashes) || hashes[i] != hash(key) {
			continue
		}
		// Equal hashes could be a collision, so read the event that has the earlier command's whole key.
		if first, err := s.firstResult(ctx, id, revision); err != nil || first.keys.GetIdempotencyKey() == key {
			return first, err == nil, err
		}
	}
	if len(revisions) > 0 && revisions[0] == 1 { // the recent keys go back to the first event
		return e, false, nil
	}

	earlier, found, err := t.Repeated(withKeySearch(ctx, e))
	if !found || err != nil {
		return e, false, err
	}
	first, err := s.firstResult(ctx, id, uint32(earlier.Last+1))
	return first, err == nil, err
}

// firstResult reads the entity as an earlier command left it.
func (s *Service) firstResult(ctx context.Context, id string, revision uint32) (first entity, err error) {
	stored, err := s.readRevision(ctx, id, revision)
	if errors.Is(err, eventstore.ErrEventNotFound) || errors.Is(err, eventstore.ErrStreamNotFound) {
		return first, status.Errorf(codes.AlreadyExists, "the command was already processed, but its result, revision %d, has been deleted", revision)
	}
	if err != nil {
		return first, err
	}

	err = first.decode(id, stored.Original())
	return first, err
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

// keyOf returns the idempotency key of the command that ended with an event, or "".
func keyOf(e *eventstore.Event) string {
	var m chiefpb.StoredMetadata
	if proto.Unmarshal(e.Metadata, &m) != nil { // a tool that copied the event may have replaced its metadata
		return ""
	}
	return m.GetIdempotencyKey()
}

// searchPageBytes is the size that a search for a key aims at for its pages. Each event has a whole state, so the
// engine's usual number of events could take gigabytes.
const searchPageBytes = 1 << 20

// keySearch is the search of one entity's events for an idempotency key. Its methods are safe for concurrent use.
type keySearch struct {
	id    string       // of the entity
	count atomic.Int64 // how many events to read at most in the next page
}

type keySearchKey struct{}

// withKeySearch returns the context for a search, given the entity's current state.
func withKeySearch(ctx context.Context, e entity) context.Context {
	search := &keySearch{id: e.meta.GetEntityId()}
	search.resize(maxPageEvents, proto.Size(e.revision()))
	return context.WithValue(ctx, keySearchKey{}, search)
}

// resize makes the next page as long as fits for events of the given size, but at most limit events.
func (k *keySearch) resize(limit, eventBytes int) {
	k.count.Store(int64(max(min(limit, searchPageBytes/max(eventBytes, 1)), 1)))
}

// storage is the engine's access to the event store. It keeps the reads of a keySearch within the service's memory
// limits.
type storage struct {
	engine.Storage
	service *Service
}

// ReadPage implements engine.Storage.
func (s storage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	search, isSearch := ctx.Value(keySearchKey{}).(*keySearch)
	if !isSearch {
		return s.Storage.ReadPage(ctx, stream, from, count)
	}

	for next := eventstore.At(from); ; {
		limit := int(search.count.Load())
		page, err := s.service.readPage(ctx, search.id, next, min(count, limit))
		switch {
		case errors.Is(err, eventstore.ErrStreamNotFound):
			return page, nil
		case err != nil:
			return page, err
		}

		largest := 0
		for i := range page.Events {
			e := page.Events[i].Original()
			largest = max(largest, len(e.Data)+len(e.Metadata))
		}
		search.resize(min(limit*maxPageEvents, engine.PageSize), largest)
		if len(page.Events) > 0 || page.End {
			return page, nil
		}
		next = page.Next // all events of the page were deleted
	}
}
