package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// location is a stream in a storage that can have metadata, which is a clientStorage or a joined.
type location struct {
	storage Storage
	stream  string // the name that the storage was given, which a wrapper may have changed
}

// checkIsOnly returns errors.ErrUnsupported if one read has also reached another stream of the same storage. We cannot
// tell then whose metadata applies, and that of the wrong stream could expose events or expire them.
func (at location) checkIsOnly(all []location) error {
	for _, other := range all {
		if other.stream != at.stream && isSameStorage(other.storage, at.storage) {
			return fmt.Errorf("%w: a wrapper of the storage reads both %q and %q, so it is unclear whose metadata to copy; "+
				"use a wrapper that reads only the stream that it is asked for", errors.ErrUnsupported, at.stream, other.stream)
		}
	}
	return nil
}

// locator collects the locations that one read reaches. It travels in the context, so that it gets through when the
// program wraps a storage in its own type.
type locator struct {
	stream string

	mu    sync.Mutex // a wrapper can read from several storages at once
	found []location
}

type locatorKey struct{}

// locate reads the first event of a stream, and returns the locations that the read has reached, in that order. A
// joined is followed by the locations in its new storage, and then by those in its old storage.
func locate(ctx context.Context, storage engine.Storage, stream string) (eventstore.Page, []location, error) {
	l := &locator{stream: stream}
	page, err := storage.ReadPage(context.WithValue(ctx, locatorKey{}, l), stream, 0, 1)

	l.mu.Lock()
	defer l.mu.Unlock()
	return page, l.found, err
}

// locatorOf returns the locator of a read, or nil if the read does not come from locate.
func locatorOf(ctx context.Context) *locator {
	l, _ := ctx.Value(locatorKey{}).(*locator)
	return l
}

// add records that a read of count events has reached a storage.
func (l *locator) add(storage Storage, stream string, count int) {
	// A wrapper can use the context for reads of its own, such as loading a view of permissions. The metadata of those
	// streams must not be copied. So ignore a read that has neither the size nor the name of ours.
	if count != 1 && !strings.Contains(stream, l.stream) {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	isSame := func(known location) bool { return known.stream == stream && isSameStorage(known.storage, storage) }
	if !slices.ContainsFunc(l.found, isSame) {
		l.found = append(l.found, location{storage, stream})
	}
}

func (s clientStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	if l := locatorOf(ctx); l != nil {
		l.add(s, stream, count)
	}
	return s.Server.ReadPage(ctx, stream, from, count)
}
