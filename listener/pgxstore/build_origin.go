package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
)

// This file keeps a build from serving two event stores. The listener notices another store only once it has a
// checkpoint, so the catalog has the origin of each build: the position and the ID of the first event in the log, as in
// "225 6f0a…". That is a stored format.

var errOtherOrigin = errors.New("follows another event store: give each its own Config.Name, or drop that schema")

// tryCheckOrigin is checkOrigin for Open, which also works during an outage of the event store. The check is then made
// before the build gets an event or answers a query.
func (b *build) tryCheckOrigin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	if err := b.checkOrigin(ctx); errors.Is(err, errOtherOrigin) {
		return err
	}
	return nil
}

// checkOrigin returns an error if the client's log has another first event at the same position. Another position says
// nothing, because a scavenge can remove the first event.
func (b *build) checkOrigin(ctx context.Context) error {
	if b.hasOwnOrigin.Load() {
		return nil
	}

	origin, err := b.readOrigin(ctx)
	if origin == "" {
		return err
	}

	position, _, _ := strings.Cut(origin, " ")
	if _, err := b.update(ctx, `origin = $2`, `split_part(origin, ' ', 1) <> $3`, origin, position); err != nil {
		return err
	}

	var stored string
	if err := b.readRow(ctx, "origin", &stored); err != nil {
		return err
	}
	if stored != origin && strings.HasPrefix(stored, position+" ") {
		return b.refuse(fmt.Errorf("%w: the build %s %w", eventstore.ErrArgument, b.schema, errOtherOrigin))
	}

	b.hasOwnOrigin.Store(true)
	return nil
}

// readOrigin returns the origin of the client's log, or "" if that is empty.
func (b *build) readOrigin(ctx context.Context) (string, error) {
	for e, err := range b.client.ReadAll(ctx, eventstore.Start, eventstore.Limit(1), b.call) {
		if err != nil {
			return "", fmt.Errorf("read the first event of $all: %w", err)
		}
		return fmt.Sprint(e.Position.Commit, " ", e.Original().ID), nil
	}
	return "", nil
}
