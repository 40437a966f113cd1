package groupservice

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Limits of groups on $all.
const (
	maxFilter = 8 << 10 // bytes of all prefixes, with one more for each
	// A page ends after so many records or bytes, even if the filter has picked none.
	maxPageRecords = 128
	maxPageBytes   = 256 << 10
)

// CompileFilter is core.CompileFilter with the limit of a filter that is stored.
func CompileFilter(f *groups.Filter) (*core.Filter, error) {
	if f != nil {
		if size := len(strings.Join(f.Prefixes, ",")); size >= maxFilter {
			return nil, fmt.Errorf("the prefixes of the filter have %d bytes; use fewer than %d", size, maxFilter)
		}
	}
	return core.CompileFilter(f)
}

// writtenByLogGroup reports whether a stream has the checkpoints or the parked messages of a group on $all. These groups
// neither deliver nor count its events. Otherwise each checkpoint could cause the next one.
func writtenByLogGroup(stream string) bool {
	return strings.HasPrefix(stream, streamPrefix+access.AllStreams+"::") &&
		(strings.HasSuffix(stream, checkpointSuffix) || strings.HasSuffix(stream, parkedSuffix))
}

// readLogPage passes a page of the log with up to count picked events to a group on $all.
func (g *group) readLogPage(v core.View, count int) error {
	next, end := g.LogFrom(), true
	records, bytes := 0, 0
	err := v.Store.Log(next, v.At, func(r *store.Record) bool {
		if end = count > 0 && records < maxPageRecords && bytes < maxPageBytes; !end {
			return false
		}
		next, records, bytes = r.Position().Next(), records+1, bytes+len(r.Encoded)
		if r.Kind == store.Event && !writtenByLogGroup(r.Stream) {
			picked := g.filter.Picks(r)
			g.Examined(eventOf(v, r, picked && g.Settings().ResolveLinks), picked)
			if picked {
				count--
			}
		}
		return true
	})
	g.EndLogPage(next, end && err == nil)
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

// parseLogCheckpoint reads a position, which is stored as a JSON text. It returns groups.NoPosition for an invalid one.
func parseLogCheckpoint(data []byte) store.Position {
	var p store.Position
	if _, err := fmt.Sscanf(string(data), `"C:%d/P:%d"`, &p.Commit, &p.Prepare); err != nil || p.Prepare < 0 || p.Prepare > p.Commit {
		return groups.NoPosition
	}
	return p
}
