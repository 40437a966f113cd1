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

// These limits apply to groups on $all.
const (
	maxFilter = 8 << 10 // the total length of a filter's prefixes, counting one separator byte per prefix
	// A page ends after this many records or bytes have been scanned, even if no event has matched the filter.
	maxPageRecords = 4096
	maxPageBytes   = 4 << 20
)

// CompileFilter compiles a group's filter. It limits the total length of the prefixes, because the filter is stored.
func CompileFilter(f *groups.Filter) (*core.Filter, error) {
	if f != nil {
		if size := len(strings.Join(f.Prefixes, ",")); size >= maxFilter {
			return nil, fmt.Errorf("the filter's prefixes total %d bytes; use fewer than %d", size, maxFilter)
		}
	}
	return core.CompileFilter(f)
}

// logGroupRules decides which internal streams a persistent subscription to $all never sees. It always uses the rules
// of EventStoreDB 21.10, because the older versions that we emulate have no such subscriptions.
var logGroupRules = core.Rules{Generation: core.Generation2110}

// isForLogGroups reports whether a record is visible to groups on $all. Their own checkpoints and parked messages are
// neither delivered nor counted. Otherwise, writing a checkpoint could trigger another checkpoint, without end.
func isForLogGroups(r *store.Record) bool {
	return r.Kind == store.Event && !logGroupRules.HiddenFromAll(r.Stream)
}

// deliverLog passes the events committed since the previous call to all groups on $all.
func (t *topic) deliverLog(v core.View) error {
	for _, g := range t.groups {
		g.filter.ResetBudget()
	}

	return v.Store.Log(t.nextInLog, v.At, func(r *store.Record) bool {
		t.nextInLog = r.Position().Next()
		if isForLogGroups(r) {
			for _, g := range t.groups {
				g.deliverNew(v, r)
			}
		}
		return true
	})
}

// deliverNew filters a newly committed event and passes it to a group on $all.
func (g *group) deliverNew(v core.View, r *store.Record) {
	switch {
	case g.filterErr != nil:
	case g.filter.IsBudgetSpent():
		// The filter has used up its time budget, and is holding up all other groups. Read the remaining events later.
		g.FallBehind(r.Position())
		g.service.readLater(g)
	default:
		// If a new event is a resolved link, apply the filter to the event that it points to. This copies EventStoreDB,
		// although a group that is catching up applies the filter to the link itself.
		e := eventOf(v, r, g.Settings().ResolveLinks)
		if matched := g.matches(e.Subject()); g.filterErr == nil {
			g.LiveInLog(e, matched)
		}
	}
}

// matches reports whether an event matches the group's filter. If the filter fails, the group drops its consumers and
// stays stopped until it is updated or reloaded.
func (g *group) matches(r *store.Record) bool {
	matched, err := g.filter.Matches(r)
	if err != nil {
		g.filterErr = err
		g.service.node.Log.LogAttrs(context.Background(), slog.LevelError, "persistent subscription stopped", slog.String("group", g.key), slog.Any("err", err))
		g.Close()
	}
	return matched
}

// readLogPage reads one page of the log, with up to count matching events, and hands it to a group on $all.
func (g *group) readLogPage(v core.View, count int) error {
	p := groups.LogPage{Next: g.LogFrom(), End: true}
	// EventStoreDB scans up to CheckpointMax events to fill a page, so we do too.
	records, bytes := min(max(count, int(g.Settings().CheckpointMax)), maxPageRecords), maxPageBytes

	g.filter.ResetBudget()
	err := v.Store.Log(p.Next, v.At, func(r *store.Record) bool {
		p.End = len(p.Matched) < count && records > 0 && bytes > 0 && !g.filter.IsBudgetSpent()
		if !p.End {
			return false
		}

		p.Next = r.Position().Next()
		records--
		bytes -= len(r.Encoded)
		if !isForLogGroups(r) {
			return true
		}

		p.Examined++
		if p.Examined == 1 {
			p.First = r.Position()
		}
		if g.matches(r) {
			p.Matched = append(p.Matched, eventOf(v, r, g.Settings().ResolveLinks))
		}
		return g.filterErr == nil
	})

	p.End = p.End && err == nil
	if g.filterErr == nil {
		g.PageOfLog(&p)
	}
	return err
}

// checkLogSettings validates the settings of a group on $all. It returns the error message for the client, or "".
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

// parseLogCheckpoint parses the checkpoint of a group on $all, which is a log position stored as a JSON string. It
// returns groups.NoPosition if the data is invalid.
func parseLogCheckpoint(data []byte) store.Position {
	var p store.Position
	if _, err := fmt.Sscanf(string(data), `"C:%d/P:%d"`, &p.Commit, &p.Prepare); err != nil || p.Prepare < 0 || p.Prepare > p.Commit {
		return groups.NoPosition
	}
	return p
}
