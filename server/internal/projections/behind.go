package projections

import (
	"encoding/json"
	"fmt"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// The links of other projections say nothing about one that is stopped, or that is catching up after a stop. So its
// position is stored in the stream $projections-NAME-position, in the same commit as those links. When it has caught
// up, an event without a position follows. A projection that was never stopped has no such stream.
const (
	positionSuffix = "-position"
	typePosition   = "$ProjectionPosition"
)

// bookmark is the content of such an event. The zero value stands for a projection that is not behind.
type bookmark struct {
	Behind  bool  `json:"behind"`
	Epoch   int64 `json:"epoch"` // a reset ends the bookmark
	Commit  int64 `json:"commit"`
	Prepare int64 `json:"prepare"`
}

func (b bookmark) position() store.Position {
	return store.Position{Commit: b.Commit, Prepare: b.Prepare}
}

func positionStream(id id) string { return streamPrefix + projections[id].name + positionSuffix }

// addBookmarks adds the bookmarks that have changed to the batch, and returns those of all projections. atEnd says that
// the batch reaches the end of the log.
func (p *Projector) addBookmarks(atEnd bool) [projectionsCount]bookmark {
	all := p.bookmarks
	for i := range all {
		s := &p.switches[i]
		switch {
		case !p.has(id(i)):
		case !s.runs:
			all[i] = bookmark{true, s.epoch, s.from.Commit, s.from.Prepare}
		case atEnd:
			all[i] = bookmark{}
		case all[i].Behind:
			next := laterOf(s.from, p.next)
			all[i] = bookmark{true, s.epoch, next.Commit, next.Prepare}
		}
		if all[i] != p.bookmarks[i] {
			data, _ := json.Marshal(all[i]) //nolint:errchkjson // it has only numbers and a bool
			p.batch.Links = append(p.batch.Links, core.Link{Stream: positionStream(id(i)), Type: typePosition, Data: data})
		}
	}
	return all
}

// lastBookmark returns the bookmark of a projection as of a commit. Other events in its stream do not count.
func (p *Projector) lastBookmark(id id, at int64) (last bookmark, err error) {
	stream := positionStream(id)
	head, err := p.node.Store.Head(stream, at)
	if err == nil && head.Last >= 0 {
		err = p.node.Store.EventsBackward(stream, 0, head.Last, at, func(r *store.Record) bool {
			var b bookmark
			if r.Type != typePosition || json.Unmarshal(core.EventData(r.Encoded), &b) != nil {
				return true
			}
			last = b
			return false
		})
	}
	if err != nil {
		return bookmark{}, fmt.Errorf("read %s: %w", stream, err)
	}
	return last, nil
}
