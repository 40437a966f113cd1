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

// sideImport computes the checkpoints from which Chief of State's read sides resume in chief.
//
// It is given all stored events of the service in log order. Each shard in chief resumes just before its first event
// that the old read side has not handled. The two systems can therefore differ in their shards and in the order of
// events.
type sideImport struct {
	sides  []*importedSide
	shards int // the number of shards in chief

	tags      map[string]bool // the set of Chief of State's shards that have events
	resharded bool            // true if any entity belongs to a different shard in chief than before
}

type importedSide struct {
	*oldSide
	shards       []readside.ImportedShard
	hasUnhandled []bool // per shard: true once an unhandled event was found and the checkpoint set before it
	redelivered  int64  // the number of already handled events that chief will deliver again
	kept         bool   // true if the import left this read side unchanged, because chief has run read sides before
}

func newSideImport(old []*oldSide, shards int) *sideImport {
	s := &sideImport{shards: shards, tags: make(map[string]bool)}
	for _, side := range old {
		s.sides = append(s.sides, &importedSide{oldSide: side, shards: make([]readside.ImportedShard, shards), hasUnhandled: make([]bool, shards)})
	}
	return s
}

// add updates the checkpoints of all read sides for the next deliverable event in the log. before is the checkpoint
// just before the event. An event without tags counts as unhandled by every read side.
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

// isPaused reports whether every shard of a Chief of State read side is paused. The database does not record the number
// of shards, so we check each shard that has a pause flag, an offset or an event.
func (s *sideImport) isPaused(side *oldSide) bool {
	known := slices.Concat(slices.Collect(maps.Keys(side.paused)), slices.Collect(maps.Keys(side.offsets)), slices.Collect(maps.Keys(s.tags)))
	return !slices.ContainsFunc(known, func(shard string) bool { return !side.paused[shard] })
}

// store saves the checkpoints and paused states of the read sides that can be imported. A shard with no unhandled
// events resumes at end, the checkpoint after the service's last event.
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

// print writes the read sides' part of the import summary. It has one line for each read side that is in the old
// database or in the configuration.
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
