// Package scope says which streams a move is about: what becomes of each stream of a server, and which of them a user has
// selected. The copy and its verification share only this, and FillerType.
package scope

import (
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// FillerType is the type of the events that take the numbers of events which cannot be read any more. The metadata of
// their stream hides them.
const FillerType = "$filler"

// Selection says which streams to copy. The zero value selects all streams except those of the server itself.
type Selection struct {
	Category string   // the streams whose names begin with it and a hyphen
	Streams  []string // these streams, in addition to those of Category
	Exclude  []string // names to leave out. A name that ends with * stands for all that begin with the rest
}

// Matches reports whether a name is among patterns. One that ends with * stands for all names that begin with the rest.
func Matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	})
}

// All reports whether the selection has all streams that are not excluded.
func (s *Selection) All() bool { return s.Category == "" && len(s.Streams) == 0 }

// Has reports whether a stream of an application is selected.
func (s *Selection) Has(name string) bool {
	if OfServer(name) || Matches(s.Exclude, name) {
		return false
	}
	return s.All() || s.Category != "" && strings.HasPrefix(name, s.Category+"-") || slices.Contains(s.Streams, name)
}

// HasGroupsOf reports whether the groups on a stream are selected. For the stream of a projection, so are its metadata.
func (s *Selection) HasGroupsOf(name string) bool {
	return s.Has(name) || !Matches(s.Exclude, name) && (s.All() || s.Category != "" && name == CategoryPrefix+s.Category)
}

// Filter returns an option that lets a server leave out most events of $all that are not selected. It passes the streams
// of the selected groups, and what decides who may read a copy.
func (s *Selection) Filter() eventstore.ReadOption {
	if s.All() {
		return eventstore.Options()
	}
	names := slices.Clone(s.Streams)
	prefixes := []string{groupconfig.Stream, streammeta.Prefix + "$", access.SettingsStream, "$authorization-policy-settings", "$policies", ProjectionPrefix + "$by_"}
	if s.Category != "" {
		names = append(names, s.Category+"-")
		prefixes = append(prefixes, groupconfig.Prefix+CategoryPrefix+s.Category+"::")
	}
	for _, name := range names {
		prefixes = append(prefixes, name, streammeta.Prefix+name, groupconfig.Prefix+name)
	}
	return eventstore.StreamPrefix(prefixes...)
}
