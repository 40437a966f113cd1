package projections

import (
	"encoding/json"
	"fmt"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// These constants name the stream, $projections-NAME-position, in which a projection that was stopped saves its
// progress until it has caught up. Otherwise, a restart would assume that it got as far as the other projections. The
// progress is committed together with their output.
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

// addBookmarks saves the progress (bookmark) of projections that lag behind, by adding an event to the pending write
// for each change. It returns all projections' bookmarks. atEnd is true if the whole log has been read.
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

// lastBookmark returns the progress that a projection last saved, up to the given commit position.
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
