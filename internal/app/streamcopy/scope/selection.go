// Package scope decides which streams a move includes: it classifies the streams of a server and applies the user's
// selection. The copy and its verification share only these rules, [FillerType] and [Notes].
package scope

import (
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// FillerType is the type of the placeholder events that take the numbers of deleted or expired events. The stream's
// metadata hides them.
const FillerType = "$filler"

// Selection specifies which streams to copy. The zero value selects everything except the server's own streams.
type Selection struct {
	Category string   // selects the streams named CATEGORY-*
	Streams  []string // these streams, in addition to those of Category
	Exclude  []string // names to skip; a trailing * matches any suffix
}

// Matches reports whether name matches one of the patterns. A trailing * in a pattern matches any suffix.
func Matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	})
}

// All reports whether every stream is selected, apart from the excluded ones.
func (s *Selection) All() bool { return s.Category == "" && len(s.Streams) == 0 }

// Has reports whether an application's stream is selected.
func (s *Selection) Has(name string) bool {
	if OfServer(name) || Matches(s.Exclude, name) {
		return false
	}
	inCategory := s.Category != "" && strings.HasPrefix(name, s.Category+"-")
	return s.All() || inCategory || slices.Contains(s.Streams, name)
}

// HasGroupsOf reports whether the groups on a stream are selected. For a projection's stream, the result also applies
// to its metadata.
func (s *Selection) HasGroupsOf(name string) bool {
	return s.Has(name) || !Matches(s.Exclude, name) && (s.All() || s.Category != "" && name == CategoryPrefix+s.Category)
}

// Filter returns a read option that makes the server skip most unselected events in $all. The filter still passes the
// streams of the selected groups, and the system streams that determine who can read the copy.
func (s *Selection) Filter() eventstore.ReadOption {
	if s.All() {
		return eventstore.Options()
	}

	names := slices.Clone(s.Streams)
	prefixes := []string{
		groupconfig.Stream, streammeta.Prefix + "$", access.SettingsStream,
		"$authorization-policy-settings", "$policies",
		ProjectionPrefix + "$by_", ProjectionPrefix + "$streams", ProjectionPrefix + "$stream_by_category",
	}
	if s.Category != "" {
		names = append(names, s.Category+"-")
		prefixes = append(prefixes, groupconfig.Prefix+CategoryPrefix+s.Category+"::")
	}
	for _, name := range names {
		prefixes = append(prefixes, name, streammeta.Prefix+name, groupconfig.Prefix+name)
	}
	return eventstore.StreamPrefix(prefixes...)
}
