package groupservice

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Limits of groups on $all.
const (
	maxFilter = 8 << 10 // bytes of all prefixes, with one more for each
	// A page ends after so many records or bytes, even if the filter has picked none.
	maxPageRecords = 4096
	maxPageBytes   = 4 << 20
)

// CompileFilter is core.CompileFilter with the limit of a filter that is stored.
func CompileFilter(f *groups.Filter) (*core.Filter, error) {
	if f != nil {
		if size := len(strings.Join(f.Prefixes, ",")); size >= maxFilter {
			return nil, fmt.Errorf("the filter's prefixes total %d bytes; use fewer than %d", size, maxFilter)
		}
	}
	return core.CompileFilter(f)
}

// logGroupRules are the rules for groups on $all in each dialect, because no older version has such groups.
var logGroupRules = core.Rules{Generation: core.Generation2110}

// isForLogGroups reports whether groups on $all see a record. They neither deliver nor count their own checkpoints and
// parked messages. Otherwise each checkpoint could cause the next one.
func isForLogGroups(r *store.Record) bool {
	return r.Kind == store.Event && !logGroupRules.HiddenFromAll(r.Stream)
}

// deliverLog passes the new events of the log to the groups on $all. As on a real server, the filter sees the target of a
// new link, but a stored link itself.
func (t *topic) deliverLog(v core.View) error {
	for _, g := range t.groups {
		g.filter.BeginTurn()
	}
	return v.Store.Log(t.nextInLog, v.At, func(r *store.Record) bool {
		if t.nextInLog = r.Position().Next(); isForLogGroups(r) {
			for _, g := range t.groups {
				g.deliverNew(v, r)
			}
		}
		return true
	})
}

// deliverNew passes a new event to a group on $all. All groups wait meanwhile, so one with a slow filter reads the remaining
// events later.
func (g *group) deliverNew(v core.View, r *store.Record) {
	switch {
	case g.filterErr != nil:
	case g.filter.TurnIsOver():
		g.FallBehind(r.Position())
		g.service.readLater(g)
	default:
		e := eventOf(v, r, g.Settings().ResolveLinks)
		if picked := g.picks(e.Subject()); g.filterErr == nil {
			g.LiveInLog(e, picked)
		}
	}
}

// picks reports whether the filter selects an event. If the filter cannot tell, the group stops and drops its consumers.
// It stays so until it is updated or loaded again.
func (g *group) picks(r *store.Record) bool {
	picked, err := g.filter.Picks(r)
	if err != nil {
		g.filterErr = err
		g.service.node.Log.LogAttrs(context.Background(), slog.LevelError, "persistent subscription stopped", slog.String("group", g.key), slog.Any("err", err))
		g.Close()
	}
	return picked
}

// readLogPage passes a page of the log with up to count picked events to a group on $all. Like a real server, it examines
// up to CheckpointMax events.
func (g *group) readLogPage(v core.View, count int) error {
	p := groups.LogPage{Next: g.LogFrom(), End: true}
	records, bytes := min(max(count, int(g.Settings().CheckpointMax)), maxPageRecords), maxPageBytes
	g.filter.BeginTurn()
	err := v.Store.Log(p.Next, v.At, func(r *store.Record) bool {
		if p.End = len(p.Picked) < count && records > 0 && bytes > 0 && !g.filter.TurnIsOver(); !p.End {
			return false
		}
		p.Next, records, bytes = r.Position().Next(), records-1, bytes-len(r.Encoded)
		if !isForLogGroups(r) {
			return true
		}
		if p.Examined++; p.Examined == 1 {
			p.First = r.Position()
		}
		if g.picks(r) {
			p.Picked = append(p.Picked, eventOf(v, r, g.Settings().ResolveLinks))
		}
		return g.filterErr == nil
	})
	if p.End = p.End && err == nil; g.filterErr == nil {
		g.PageOfLog(&p)
	}
	return err
}

// checkLogSettings returns the text that refuses the settings of a group on $all, "" if they are valid.
func (s *Service) checkLogSettings(settings *groups.Settings) string {
	switch start := settings.Log.Start; {
	case settings.ReadBatch < 0:
		return "The read batch size must not be negative."
	case start.Commit < 0 || start.Commit > max(s.node.View().At, 0):
		return "Invalid Start From position: commit position must be less than or equal to the last commit position in the transaction file."
	case start.Prepare < 0 || start.Prepare > start.Commit:
		return "Invalid Start From position: prepare position must be less than or equal to the commit position."
	}
	return ""
}

// parseLogCheckpoint reads a position, which is stored as a JSON string. It returns groups.NoPosition for an invalid one.
func parseLogCheckpoint(data []byte) store.Position {
	var p store.Position
	if _, err := fmt.Sscanf(string(data), `"C:%d/P:%d"`, &p.Commit, &p.Prepare); err != nil || p.Prepare < 0 || p.Prepare > p.Commit {
		return groups.NoPosition
	}
	return p
}
