package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
)

// oldSide holds the progress of a read side in the database being imported. There, the events are divided among named
// shards, and each event is tagged with the name of its shard.
type oldSide struct {
	id      string
	offsets map[string]int64 // per shard, the journal position of the last handled event; absent if none was handled
	paused  map[string]bool
	behind  int64 // the number of events that this read side has yet to handle
}

// hasHandled reports whether the read side has handled an event, given the event's journal position and shard tags.
func (s *oldSide) hasHandled(ordering int64, tags []string) bool {
	return slices.ContainsFunc(tags, func(tag string) bool { return ordering <= s.offsets[tag] })
}

// hasTable reports whether the named table exists in the database schema.
func (j *journal) hasTable(ctx context.Context, name string) (found bool, err error) {
	err = j.tx.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, name).Scan(&found)
	return found, err
}

// readSides loads every read side that has an offset or a pause flag in the source database, sorted by ID.
func (j *journal) readSides(ctx context.Context) ([]*oldSide, error) {
	sides := make(map[string]*oldSide)
	// read calls set for each row of a table. A missing table is skipped, because schema version 5 has no read_sides
	// table.
	read := func(table, column string, set func(s *oldSide, shard, value string) error) error {
		if found, err := j.hasTable(ctx, table); err != nil || !found {
			return err
		}

		var id, shard, value string
		// ForEachRow reports any error from Query.
		rows, _ := j.tx.Query(ctx, `SELECT projection_name, projection_key, `+column+`::text FROM `+table)
		_, err := pgx.ForEachRow(rows, []any{&id, &shard, &value}, func() error {
			if sides[id] == nil {
				sides[id] = &oldSide{id: id, offsets: make(map[string]int64), paused: make(map[string]bool)}
			}
			return set(sides[id], shard, value)
		})
		if err != nil {
			return fmt.Errorf("read the table %s: %w", table, err)
		}
		return nil
	}

	if err := read("read_side_offsets", "current_offset", func(s *oldSide, shard, value string) (err error) {
		if s.offsets[shard], err = strconv.ParseInt(value, 10, 64); err != nil {
			return fmt.Errorf("read side %q, shard %q: the offset %q is not a number: repair or delete this row", s.id, shard, value)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if err := read("read_sides", "paused", func(s *oldSide, shard, value string) error {
		s.paused[shard] = value == "true"
		return nil
	}); err != nil {
		return nil, err
	}

	var sorted []*oldSide
	for _, id := range slices.Sorted(maps.Keys(sides)) {
		if err := j.countBehind(ctx, sides[id]); err != nil {
			return nil, fmt.Errorf("count the events that the read side %q has not handled: %w", id, err)
		}
		sorted = append(sorted, sides[id])
	}
	return sorted, nil
}

func (j *journal) countBehind(ctx context.Context, s *oldSide) error {
	shards, offsets := []string{}, []int64{}
	for shard, offset := range s.offsets {
		shards = append(shards, shard)
		offsets = append(offsets, offset)
	}

	return j.tx.QueryRow(ctx, `SELECT count(*) FROM event_journal WHERE NOT deleted AND persistence_id <> ALL ($1) AND NOT EXISTS (
		SELECT FROM event_tag JOIN unnest($2::text[], $3::bigint[]) o (shard, handled) ON tag = shard
		WHERE event_id = ordering AND event_id <= handled)`, j.skip, shards, offsets).Scan(&s.behind)
}
