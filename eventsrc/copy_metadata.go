package eventsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// copyMetadata copies a stream's metadata, such as its ACL and retention settings, from its locations in the old
// storage to the new storage.
func copyMetadata(ctx context.Context, to Storage, stream string, sources []location) error {
	old, err := metadataOf(ctx, sources)
	if err != nil {
		return fmt.Errorf("read the ACL and retention settings from the old storage: %w", err)
	}
	hasRules := old.ACL != nil || old.MaxAge > 0 || old.MaxCount > 0
	if !hasRules && old.CacheControl == 0 && len(old.Custom) == 0 {
		return nil
	}

	target, err := targetOf(ctx, to, stream)
	if err != nil {
		return err
	}

	switch storage := target.storage.(type) {
	case clientStorage:
		if err := storage.addMetadata(ctx, target.stream, old); err != nil {
			return fmt.Errorf("copy the metadata to the new storage: %w", err)
		}
	case joined:
		// Two migrations are chained here, from storage A to B and from B to C. Copy from B to C first, and only then
		// from A to C. A copy never overwrites a setting, so this order lets B's newer metadata win.
		if err := storage.copy(ctx, target.stream); err != nil {
			return err
		}
		return copyMetadata(ctx, storage.to, target.stream, sources)
	default:
		if hasRules {
			return fmt.Errorf("%w: the new storage (%T) cannot keep the stream's ACL, MaxAge or MaxCount: "+
				"remove them from its metadata, or move it to a server", errors.ErrUnsupported, to)
		}
	}
	return nil
}

// targetOf returns the location that takes a stream's metadata. Its storage is nil if there is none.
func targetOf(ctx context.Context, to Storage, stream string) (location, error) {
	_, found, err := locate(ctx, to, stream)
	if err != nil || len(found) == 0 {
		return location{}, err
	}

	// If a storage of the program reads from several places, we cannot tell to which of them it writes.
	if _, isJoined := found[0].storage.(joined); !isJoined && len(found) > 1 {
		return location{}, nil
	}
	return found[0], nil
}

// metadataOf returns the metadata of the first location that has any. Its Version is NoStream if there is none.
func metadataOf(ctx context.Context, locations []location) (eventstore.StreamMetadata, error) {
	for _, at := range locations {
		server, isServer := at.storage.(clientStorage)
		if !isServer {
			continue
		}

		m, err := server.metadata(ctx, at.stream)
		if err != nil {
			return m, err
		}
		if m.Version != eventstore.NoStream {
			return m, at.checkIsOnly(locations)
		}
	}
	return eventstore.StreamMetadata{Version: eventstore.NoStream}, nil
}

// metadata returns the metadata that applies to a stream. Its Version is NoStream if there is none.
func (s clientStorage) metadata(ctx context.Context, stream string) (eventstore.StreamMetadata, error) {
	m, err := s.Client.Metadata(ctx, stream, s.Calls)
	if errors.Is(err, eventstore.ErrMetadata) {
		return m, nil // the server ignores invalid metadata too
	}
	return m, err
}

// addMetadata fills in the metadata settings that a stream lacks, using the values in old.
func (s clientStorage) addMetadata(ctx context.Context, stream string, old eventstore.StreamMetadata) error {
	for {
		own, err := s.metadata(ctx, stream)
		if err != nil {
			return err
		}

		// Stop if the stream already has both metadata and events. We copy metadata before events, so it has been
		// copied already. Copying it again would bring back settings that someone has since removed on purpose.
		if own.Version != eventstore.NoStream {
			if page, err := s.ReadPage(ctx, stream, 0, 1); err != nil || page.Last >= 0 {
				return err
			}
		}

		// Leave out TruncateBefore. That field is how the server marks a stream as soft-deleted, so copying it from a
		// deleted stream would delete the new stream too.
		m := own
		m.ACL = cmp.Or(own.ACL, old.ACL)
		m.CacheControl = cmp.Or(own.CacheControl, old.CacheControl)
		m.MaxAge = cmp.Or(own.MaxAge, old.MaxAge)
		m.MaxCount = cmp.Or(own.MaxCount, old.MaxCount)
		if old.Custom != nil {
			m.Custom = maps.Clone(old.Custom)
			maps.Copy(m.Custom, own.Custom)
		}
		if reflect.DeepEqual(m, own) {
			return nil
		}
		if _, err := s.Client.SetMetadata(ctx, stream, own.Version, m, s.Calls); !engine.IsConflict(err) {
			return err
		}
	}
}
