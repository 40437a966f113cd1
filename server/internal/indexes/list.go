package indexes

import (
	"cmp"
	"slices"
	"sort"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// list holds the log positions of the events in one index. The pages that it returns are copies.
type list struct {
	positions []store.Position // sorted in log order
	span      int64            // the largest Commit minus Prepare in positions; bounds a search by Prepare
}

func (l *list) add(p store.Position) {
	l.positions = append(l.positions, p)
	l.span = max(l.span, p.Commit-p.Prepare)
}

// from finds the first position for which reached is true, and returns the list from there on, without copying it.
func (l *list) from(reached func(store.Position) bool) []store.Position {
	return l.positions[sort.Search(len(l.positions), func(i int) bool { return reached(l.positions[i]) }):]
}

func (l *list) after(start store.Position, limit int) []store.Position {
	rest := l.from(start.Before)
	return slices.Clone(rest[:min(limit, len(rest))])
}

// forward returns up to limit entries whose prepare position is at least prepare, sorted by prepare position.
func (l *list) forward(prepare int64, limit int) []store.Position {
	rest := l.from(func(p store.Position) bool { return p.Commit >= prepare })
	page := make([]store.Position, 0, min(limit, len(rest)))
	for i := 0; i < len(rest) && len(page) < limit; i++ {
		if rest[i].Prepare >= prepare {
			page = append(page, rest[i])
		}
	}
	slices.SortFunc(page, func(a, b store.Position) int { return cmp.Compare(a.Prepare, b.Prepare) })
	return page
}

// backward returns up to limit entries whose prepare position is at most prepare, highest prepare position first.
func (l *list) backward(prepare int64, limit int) []store.Position {
	// Find the last entry that could qualify. The list is sorted by commit position, but we search by prepare position,
	// which can be lower by as much as l.span.
	end := len(l.positions) - len(l.from(func(p store.Position) bool { return p.Commit-l.span > prepare }))
	page := make([]store.Position, 0, min(limit, end))
	for i := end - 1; i >= 0 && len(page) < limit; i-- {
		if l.positions[i].Prepare <= prepare {
			page = append(page, l.positions[i])
		}
	}
	slices.SortFunc(page, func(a, b store.Position) int { return cmp.Compare(b.Prepare, a.Prepare) })
	return page
}
