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

// copyMetadata copies a stream's metadata, such as its ACL and retention settings, from the old storage to the new.
func (j joined) copyMetadata(ctx context.Context, stream string) error {
	old, err := metadataOf(ctx, j.from, stream)
	if err != nil {
		return fmt.Errorf("read the ACL and retention settings from the old storage: %w", err)
	}
	hasRules := old.ACL != nil || old.MaxAge > 0 || old.MaxCount > 0
	if !hasRules && old.CacheControl == 0 && len(old.Custom) == 0 {
		return nil
	}

	switch to := j.to.(type) {
	case clientStorage:
		if err := to.addMetadata(ctx, stream, old); err != nil {
			return fmt.Errorf("copy the metadata to the new storage: %w", err)
		}
	case joined:
		// Two migrations are chained here, from storage A to B and from B to C. Copy from B to C first, and only then
		// from A to C. A copy never overwrites a setting, so this order lets B's newer metadata win.
		if err := to.copy(ctx, stream); err != nil {
			return err
		}
		return joined{to.to, j.from}.copyMetadata(ctx, stream)
	default:
		if hasRules {
			return fmt.Errorf("%w: the new storage (%T) cannot keep the stream's ACL, MaxAge or MaxCount: "+
				"remove them from its metadata, or move it to a server", errors.ErrUnsupported, to)
		}
	}
	return nil
}

// metadataOf returns the metadata that applies to a stream. Its Version is NoStream if there is none.
func metadataOf(ctx context.Context, storage Storage, stream string) (eventstore.StreamMetadata, error) {
	switch s := storage.(type) {
	case clientStorage:
		m, err := s.Client.Metadata(ctx, stream, s.Calls)
		if errors.Is(err, eventstore.ErrMetadata) {
			return m, nil // the server ignores invalid metadata too
		}
		return m, err
	case joined:
		if m, err := metadataOf(ctx, s.to, stream); err != nil || m.Version != eventstore.NoStream {
			return m, err
		}
		return metadataOf(ctx, s.from, stream)
	}
	return eventstore.StreamMetadata{Version: eventstore.NoStream}, nil
}

// addMetadata fills in the metadata settings that a stream lacks, using the values in old.
func (s clientStorage) addMetadata(ctx context.Context, stream string, old eventstore.StreamMetadata) error {
	for {
		own, err := metadataOf(ctx, s, stream)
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
