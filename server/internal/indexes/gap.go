package indexes

import "github.com/goeventstore/eventstore/server/internal/store"

// fileBatch is how many entries a real server collects in memory before it moves them to the file of its indexes. It also
// moves them when it stops.
const fileBatch = 50_000

// SkipLike260 gives the indexes the bug of KurrentDB 25.1.0 to 26.0.3: a forward lookup takes up to its limit from the
// file, and then up to its limit from memory, even if the file has more. Call it before any other method.
func (s *Set) SkipLike260() { s.skips, s.startedAt = true, s.log.Tip().Commit }

// skip returns what the server makes of a complete forward page of l. The caller has the lock.
func (s *Set) skip(l *list, page []store.Position, limit int) []store.Position {
	if !s.skips || len(page) < limit {
		return page
	}
	added := s.all.from(func(p store.Position) bool { return p.Commit > s.startedAt })
	inMemory := added[len(added)/fileBatch*fileBatch:]
	if len(inMemory) == 0 || page[limit-1].Prepare >= inMemory[0].Prepare {
		return page
	}
	return append(page, l.forward(inMemory[0].Prepare, limit)...)
}
