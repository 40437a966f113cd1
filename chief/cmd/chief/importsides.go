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

// sideImport finds where the read sides of Chief of State continue in chief. It gets all stored events of the service, in the
// order of the log. Each shard of chief continues before its first event that the old read side has not handled. So the two
// systems need neither the same shards nor the same order of events.
type sideImport struct {
	sides  []*importedSide
	shards int // of chief

	tags      map[string]bool // the old shards that have events
	resharded bool            // an entity has another shard in chief
}

type importedSide struct {
	*oldSide
	shards  []readside.ImportedShard
	waiting []bool // the shard has an event that is not handled. Its From is set then
	again   int64  // handled events that are after the From of their shard
	kept    bool   // chief has its own progress of the read side
}

func newSideImport(old []*oldSide, shards int) *sideImport {
	s := &sideImport{shards: shards, tags: make(map[string]bool)}
	for _, side := range old {
		s.sides = append(s.sides, &importedSide{oldSide: side, shards: make([]readside.ImportedShard, shards), waiting: make([]bool, shards)})
	}
	return s
}

// add notes an event that read handlers can get. before is the checkpoint before it. Without tags, no old read side has
// handled the event.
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
		case handled && side.waiting[number]:
			side.again++
		case !handled && !side.waiting[number]:
			side.waiting[number], side.shards[number].From = true, before
		}
	}
}

// isPaused reports whether all shards of an old read side are paused. The tables do not say how many there are.
func (s *sideImport) isPaused(side *oldSide) bool {
	known := slices.Concat(slices.Collect(maps.Keys(side.paused)), slices.Collect(maps.Keys(side.offsets)), slices.Collect(maps.Keys(s.tags)))
	return !slices.ContainsFunc(known, func(shard string) bool { return !side.paused[shard] })
}

// store stores the checkpoints and the pauses. end is the checkpoint after the last event of the service.
func (s *sideImport) store(ctx context.Context, client *eventstore.Client, service string, end eventstore.Checkpoint) error {
	sides := make(map[string][]readside.ImportedShard)
	for _, side := range s.sides {
		isPaused := s.isPaused(side.oldSide)
		for number := range side.shards {
			shard := &side.shards[number]
			shard.Paused = shard.Paused || isPaused || !s.resharded && side.paused[strconv.Itoa(number)]
			if !side.waiting[number] {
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

// print writes a line for each read side of the database or the configuration.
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
			fmt.Fprintf(&b, ", handled events to be redelivered: %d, paused shards: %s", side.again, strings.Join(paused, " "))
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
