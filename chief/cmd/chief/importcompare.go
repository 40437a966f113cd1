package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// comparison checks that the events in the event store match those in the PostgreSQL database being imported. It also
// hands the events to sides, which works out where each read side must resume.
type comparison struct {
	*importer
	sides *sideImport
	log   *slog.Logger

	byStream bool                  // true if reading $all is denied, so each journal entity's stream is read instead
	end      eventstore.Checkpoint // the position in $all after the last compared event
	newer    int64                 // counts stored events that are newer than the source database's

	mismatched map[string]bool // the entities whose mismatch has already been reported
	problems   []error
}

func newComparison(ctx context.Context, log *slog.Logger, i *importer, sides *sideImport) (*comparison, error) {
	c := &comparison{importer: i, sides: sides, log: log, mismatched: make(map[string]bool)}
	_, err := i.client.ReadPage(ctx, eventstore.AllStreams, eventstore.Start, 1, eventstore.RawLinks(), eventstore.RequireLeader(true))
	c.byStream = errors.Is(err, eventstore.ErrAccessDenied)
	if !c.byStream {
		return c, err
	}

	if len(sides.sides) > 0 {
		return nil, fmt.Errorf("import the read sides: connect as a user with permission to read $all: %w", err)
	}
	log.LogAttrs(ctx, slog.LevelWarn, "no permission to read $all, so the import cannot detect entities that exist only in the store")
	return c, nil
}

// run checks the event store's events against the database being imported, continuing where the last call stopped. Its
// error lists the streams that differ, up to maxProblems of them.
func (c *comparison) run(ctx context.Context, total int64) error {
	var page []eventstore.ResolvedEvent
	size := 0
	for e, err := range logProgress(ctx, c.log, "compare events", total, c.stored(ctx)) {
		if err != nil {
			return fmt.Errorf("read the stored events: %w", err)
		}
		if strings.HasPrefix(e.Event.Type, "$") {
			continue // skip system events, such as links and the tombstones of deleted streams
		}

		page = append(page, e.Clone())
		size += len(e.Event.Data)
		if len(page) < maxPending && size < maxBytes {
			continue
		}

		if err := c.comparePage(ctx, page); err != nil {
			return err
		}
		page, size = nil, 0
		if len(c.problems) == maxProblems {
			break
		}
	}

	if err := c.comparePage(ctx, page); err != nil {
		return err
	}
	return errors.Join(c.problems...)
}

// stored returns the events to compare next. It normally continues reading $all after the last compared event. If
// access to $all is denied, it reads each imported stream in full instead.
func (c *comparison) stored(ctx context.Context) iter.Seq2[eventstore.ResolvedEvent, error] {
	raw, leader := eventstore.RawLinks(), eventstore.RequireLeader(true)
	if !c.byStream {
		return c.client.ReadStream(ctx, eventstore.AllStreams, c.end, eventstore.StreamPrefix(c.stream("")), raw, leader)
	}

	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for r, err := range c.journal.entities(ctx) {
			if err != nil {
				yield(eventstore.ResolvedEvent{}, err)
				return
			}

			for e, err := range c.client.ReadStream(ctx, c.stream(r.id), eventstore.Start, raw, leader) {
				if errors.Is(err, eventstore.ErrStreamNotFound) {
					continue
				}
				if !yield(e, err) || err != nil {
					return
				}
			}
		}
	}
}

func (c *comparison) comparePage(ctx context.Context, page []eventstore.ResolvedEvent) error {
	ids, revisions := make([]string, len(page)), make([]int64, len(page))
	for n, e := range page {
		ids[n] = strings.TrimPrefix(e.Event.Stream, c.stream(""))
		revisions[n] = e.Event.Number + 1
	}

	return c.journal.counterparts(ctx, ids, revisions, len(c.sides.sides) > 0, func(n int, old *counterpart) {
		c.compare(page[n].Event, old)
		if !c.byStream {
			c.end = page[n].Checkpoint()
		}
	})
}

// compare records a problem if the stored event e differs from old, its original in the database being imported. It
// also uses e to work out where read sides must resume.
func (c *comparison) compare(e *eventstore.Event, old *counterpart) {
	stored := new(chiefpb.StoredEvent)
	isImported := e.ID == c.eventID(old.id, old.revision) && proto.Unmarshal(e.Data, stored) == nil
	switch {
	case !isImported:
		c.sides.add(old.id, c.end, 0, nil)
	// Leave out an event whose row was removed from the source database along with all later rows of its entity
	// (ordering is then 0). The old system would never have delivered it, so no read side should go back for it.
	case stored.GetEvent() != nil && old.ordering > 0:
		c.sides.add(old.id, c.end, old.ordering, old.tags)
	}

	if c.mismatched[old.id] || len(c.problems) == maxProblems || slices.Contains(c.journal.skip, old.id) {
		return
	}

	var reason string
	switch {
	case !isImported && old.revision > old.last:
		c.newer++
	case !isImported:
		reason = fmt.Sprintf("revision %d was written by chief or another program", old.revision)
	case old.last == 0:
		reason = "the entity was imported before but is not in this journal"
	case old.revision > old.last:
		reason = fmt.Sprintf("revision %d was imported before, but this journal ends at %d", old.revision, old.last)
	case !old.matches(stored):
		reason = fmt.Sprintf("revision %d differs", old.revision)
	}
	if reason != "" {
		c.mismatched[old.id] = true
		c.problems = append(c.problems, fmt.Errorf("%s: %s", conflictMessage(e.Stream), reason))
	}
}

// conflictMessage starts the error message for a stream that differs from the database being imported. The user may
// have deleted that stream already: we still find its events in $all until a scavenge removes them.
func conflictMessage(stream string) string {
	return fmt.Sprintf("the stream %q has events that differ from the journal, or had them before it was deleted", stream)
}

// conflictAdvice tells the user what to do if the event store already has events that differ from those to import.
const conflictAdvice = "use a separate server or COS_SERVICE_NAME for each application and trial run, or exclude entities with --skip ID"

// counterpart is the original of an imported event, as found in the source database.
type counterpart struct {
	// row is the original event. If that was removed, the payload is the snapshot taken at that event, or else nil.
	//
	// A removed event borrows its ordering and tags from the entity's next event. That is safe because a read side that
	// has handled the next event is also past the removed one.
	row
	tags []string
	live bool  // true if the event's row exists and is not marked as deleted
	last int64 // the entity's latest revision in the journal, or 0 if the journal does not have the entity
}

// matches reports whether stored could be an imported copy of the original event c.
func (c *counterpart) matches(stored *chiefpb.StoredEvent) bool {
	// The import writes a filler in place of each deleted event. A filler gets no revision number of its own (it
	// repeats the previous one, if any), so a wrong number identifies it.
	isFiller := int64(stored.GetMeta().GetRevisionNumber()) != c.revision
	if c.payload == nil || isFiller {
		return !c.live
	}

	e, err := c.decode()
	if err != nil {
		return false
	}
	fromSnapshot := e.GetEvent() == nil || stored.GetEvent() == nil
	if !c.live && fromSnapshot { // a snapshot holds no event, so compare only the state and date
		return proto.Equal(e.GetResultingState(), stored.GetResultingState()) && proto.Equal(e.GetMeta().GetRevisionDate(), stored.GetMeta().GetRevisionDate())
	}
	return proto.Equal(e, stored)
}

const pageOfCounterparts = `
SELECT coalesce(e.ordering, 0), %s, coalesce(e.sequence_number = revision AND NOT e.deleted, false),
	coalesce(greatest((SELECT max(sequence_number) FROM event_journal WHERE persistence_id = id),
		(SELECT max(sequence_number) FROM state_snapshot WHERE persistence_id = id)), 0),
	coalesce(serializer, 0), coalesce(manifest, ''), payload
FROM unnest($1::text[], $2::bigint[]) WITH ORDINALITY wanted (id, revision, n)
LEFT JOIN LATERAL (SELECT * FROM event_journal WHERE persistence_id = id AND sequence_number >= revision ORDER BY sequence_number LIMIT 1) e ON true
LEFT JOIN LATERAL (
	SELECT e.event_ser_id, e.event_ser_manifest, e.event_payload WHERE e.sequence_number = revision
	UNION ALL
	SELECT snapshot_ser_id, snapshot_ser_manifest, snapshot_payload FROM state_snapshot
	WHERE persistence_id = id AND sequence_number = revision AND e.sequence_number IS DISTINCT FROM revision
	LIMIT 1
) found (serializer, manifest, payload) ON true
ORDER BY n`

// counterparts looks up each pair of entity ID and revision in the journal, and calls found with the results in order.
// It keeps only one row in memory at a time.
func (j *journal) counterparts(ctx context.Context, ids []string, revisions []int64, withTags bool, found func(n int, c *counterpart)) error {
	tags := `NULL::text[]`
	if withTags {
		tags = `ARRAY(SELECT tag::text FROM event_tag WHERE event_id = e.ordering)`
	}

	// chief accepts IDs with NUL bytes or invalid UTF-8, but PostgreSQL would reject the whole query. Replace them with
	// "", which matches nothing.
	valid := slices.Clone(ids)
	for n, id := range ids {
		if strings.Contains(id, "\x00") || !utf8.ValidString(id) {
			valid[n] = ""
		}
	}

	var c counterpart
	n := 0
	rows, _ := j.tx.Query(ctx, fmt.Sprintf(pageOfCounterparts, tags), valid, revisions) // ForEachRow reports any query error
	_, err := pgx.ForEachRow(rows, []any{&c.ordering, &c.tags, &c.live, &c.last, &c.serializer, &c.manifest, &c.payload}, func() error {
		c.id = ids[n]
		c.revision = revisions[n]
		found(n, &c)
		n++
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the journal: %w", err)
	}
	return nil
}
