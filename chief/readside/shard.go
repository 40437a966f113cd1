package readside

import (
	"strings"
	"unicode/utf16"

	"github.com/goeventstore/eventstore"
)

// ShardOf returns the shard of an entity, which is from 0 to shards-1. It is the one that Chief of State computes from the
// hash of a Java string.
func ShardOf(entityID string, shards int) int {
	var hash int32
	for _, unit := range utf16.Encode([]rune(entityID)) {
		hash = 31*hash + int32(unit)
	}
	if hash < 0 {
		hash = -hash // The smallest number stays the same. As a uint32 it is positive too.
	}
	return int(uint32(hash) % uint32(shards))
}

// numberOf returns the shard of an event, and -1 for system events: links and the ends of deleted streams.
func (r *ReadSides) numberOf(e eventstore.ResolvedEvent) int {
	o := e.Original()
	if strings.HasPrefix(o.Type, "$") {
		return -1
	}
	return ShardOf(entityOf(o.Stream), r.cfg.Shards)
}

// earlier returns the earlier one of two checkpoints. The first may be End.
func earlier(a, b eventstore.Checkpoint) eventstore.Checkpoint {
	if a.IsEnd() || isBefore(b, a) {
		return b
	}
	return a
}

func isBefore(a, b eventstore.Checkpoint) bool {
	c, err := a.Compare(b)
	return err == nil && c < 0
}

// entityOf returns the entity of a stream. The name of the service has no "-".
func entityOf(stream string) string {
	_, id, _ := strings.Cut(stream, "-")
	return id
}
