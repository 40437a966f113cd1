package projections

import (
	"encoding/json"
	"fmt"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// A projection that is stopped or catching up stores its position in the stream $projections-NAME-position, because the
// links of the other projections do not show how far it got. The position is committed together with those links. A
// projection that was never stopped has no such stream.
const (
	positionSuffix = "-position"
	typePosition   = "$ProjectionPosition"
)

// bookmark is the stored position of a projection that has fallen behind because it was stopped. Once the projection
// has caught up, the zero value is stored.
type bookmark struct {
	Behind  bool  `json:"behind"`
	Epoch   int64 `json:"epoch"` // the projection's epoch; a reset starts a new epoch, which invalidates the bookmark
	Commit  int64 `json:"commit"`
	Prepare int64 `json:"prepare"`
}

func (b bookmark) position() store.Position {
	return store.Position{Commit: b.Commit, Prepare: b.Prepare}
}

func positionStream(id id) string { return streamPrefix + projections[id].name + positionSuffix }

// addBookmarks adds an event to the batch for each projection whose stored position needs updating. It returns the new
// bookmarks of all projections. atEnd is true if the batch reaches the end of the log.
func (p *Projector) addBookmarks(atEnd bool) [projectionsCount]bookmark {
	all := p.bookmarks
	for i := range all {
		s := &p.switches[i]
		switch {
		case !p.has(id(i)):
		case !s.running:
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

// lastBookmark returns the latest position that a projection has stored, as of the commit at. It skips any other events
// in the position stream.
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
