package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/readside"
)

// sideImport works out where each read side must resume after the import.
//
// It must be given all stored events in log order. Each shard of a read side then resumes just before the first of its
// events that was not handled in the old system. This misses no event, even if the old system had other shards or
// another event order.
type sideImport struct {
	sides  []*importedSide
	shards int // how many shards each read side has after the import

	tags      map[string]bool // the shard names that events are tagged with in the source database
	resharded bool            // true if the import moves any entity to a different shard
}

type importedSide struct {
	*oldSide
	shards       []readside.ImportedShard
	hasUnhandled []bool // per shard: true once we have found its first unhandled event, where it will resume
	redelivered  int64  // the number of already handled events that chief will deliver again
	kept         bool   // true if the import skipped this read side, because chief has run read sides before
}

func newSideImport(old []*oldSide, shards int) *sideImport {
	s := &sideImport{shards: shards, tags: make(map[string]bool)}
	for _, side := range old {
		s.sides = append(s.sides, &importedSide{oldSide: side, shards: make([]readside.ImportedShard, shards), hasUnhandled: make([]bool, shards)})
	}
	return s
}

// add takes the next event in the log, and the checkpoint just before it. Each shard will resume at the first event
// that its read side has not handled in the old system. An event with no tags counts as unhandled.
func (s *sideImport) add(entity string, before eventstore.Checkpoint, ordering int64, tags []string) {
	number := readside.ShardOf(entity, s.shards)
	for _, tag := range tags {
		s.tags[tag] = true
		s.resharded = s.resharded || tag != strconv.Itoa(number)
	}

	for _, side := range s.sides {
		if slices.ContainsFunc(tags, func(tag string) bool { return side.paused[tag] }) {
			side.shards[number].Paused = true
		}
		switch handled := side.hasHandled(ordering, tags); {
		case handled && side.hasUnhandled[number]:
			side.redelivered++
		case !handled && !side.hasUnhandled[number]:
			side.hasUnhandled[number] = true
			side.shards[number].From = before
		}
	}
}

// isPaused reports whether all shards of a read side were paused in the old system. Its database has no list of shards,
// so we check every shard that has a pause flag, an offset or an event.
func (s *sideImport) isPaused(side *oldSide) bool {
	known := slices.Concat(slices.Collect(maps.Keys(side.paused)), slices.Collect(maps.Keys(side.offsets)), slices.Collect(maps.Keys(s.tags)))
	return !slices.ContainsFunc(known, func(shard string) bool { return !side.paused[shard] })
}

// store saves where each shard resumes and whether it is paused, for the read sides that can be imported. A shard that
// has already handled all its events resumes at end, which must be the position after the last stored event.
func (s *sideImport) store(ctx context.Context, client *eventstore.Client, service string, end eventstore.Checkpoint) error {
	sides := make(map[string][]readside.ImportedShard)
	for _, side := range s.sides {
		isPaused := s.isPaused(side.oldSide)
		for number := range side.shards {
			shard := &side.shards[number]
			sameShardPaused := !s.resharded && side.paused[strconv.Itoa(number)]
			shard.Paused = shard.Paused || isPaused || sameShardPaused
			if !side.hasUnhandled[number] {
				shard.From = end
			}
		}
		if readSideID.MatchString(side.id) {
			sides[side.id] = side.shards
		}
	}

	kept, err := readside.Import(ctx, client, readside.Config{Service: service, Shards: s.shards}, sides)
	for _, side := range s.sides {
		side.kept = slices.Contains(kept, side.id)
	}
	return err
}

// print writes one line of the import summary for each read side. It covers both those found in the imported database
// and those that are configured.
func (s *sideImport) print(out io.Writer, configured []readSideSettings, isStored bool) error {
	var b strings.Builder
	for _, side := range s.sides {
		fmt.Fprintf(&b, "read side %q: events behind: %d", side.id, side.behind)
		switch {
		case !readSideID.MatchString(side.id):
			fmt.Fprintf(&b, ", not imported: an ID must be %s", allowedIDs)
		case side.kept:
			b.WriteString(", not imported: chief has already run its read sides. This one keeps its checkpoints and paused state in chief, " +
				"and may receive events that it already handled in Chief of State")
		case isStored:
			var paused []string
			for number, shard := range side.shards {
				if shard.Paused {
					paused = append(paused, strconv.Itoa(number))
				}
			}
			if len(paused) == s.shards {
				paused = []string{"all"}
			} else if len(paused) == 0 {
				paused = []string{"none"}
			}
			fmt.Fprintf(&b, ", handled events to be redelivered: %d, paused shards: %s", side.redelivered, strings.Join(paused, " "))
		}
		b.WriteString("\n")
	}

	for _, c := range configured {
		if !slices.ContainsFunc(s.sides, func(side *importedSide) bool { return side.id == c.id }) {
			fmt.Fprintf(&b, "read side %q: the database has no offset for it, so it will receive all events\n", c.id)
		}
	}

	_, err := io.WriteString(out, b.String())
	return err
}
