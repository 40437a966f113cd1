package readside

import (
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
)

// ShardOf returns the shard of an entity, from 0 to shards-1. It uses Java's string hash, so the result is the same as
// in Chief of State.
func ShardOf(entityID string, shards int) int { return layout.ShardOf(entityID, shards) }

// shardNumberOf returns the number of the shard that handles an event. It returns -1 for system events, such as links
// and tombstones, which no shard handles.
func (r *ReadSides) shardNumberOf(e eventstore.ResolvedEvent) int {
	o := e.Original()
	if strings.HasPrefix(o.Type, "$") {
		return -1
	}
	return ShardOf(layout.EntityOf(o.Stream), r.cfg.Shards)
}
