package transfer

import (
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/groupconfig"
)

// Selection says which streams to copy. The zero value selects all streams except those of the server itself.
type Selection struct {
	Category string   // the streams whose names begin with it and a hyphen
	Streams  []string // these streams, in addition to those of Category
	Exclude  []string // names to leave out. A name that ends with * stands for all that begin with the rest
}

const (
	metadataPrefix = "$$"
	groupPrefix    = groupconfig.Prefix
	parkedSuffix   = "-parked"
	categoryPrefix = "$ce-"
	typePrefix     = "$et-"
	settingsStream = "$settings"
)

// The streams that the projections of a server write, and its other own streams. A name that begins with $ and is not
// listed here belongs to an application.
var (
	projectionStreams = []string{"$ce-*", "$et", "$et-*", "$bc-*", "$category-*", "$streams", "$projections-*", "$idx-*"}
	serverStreams     = []string{
		eventstore.AllStreams, settingsStream, "$$*", "$stats-*", "$user-*", "$users", "$users-*", "$scavenges", "$scavenges-*",
		"$scavengePoints", groupPrefix + "*", groupconfig.Stream + "*", "$epoch-information", "$authorization-policy-settings",
		"$policies", "$connectors*", "$mem-*",
	}
)

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	})
}

// OfServer reports whether the server writes a stream by itself. Such a stream is not copied.
func OfServer(name string) bool {
	return strings.HasPrefix(name, "$") && (matches(projectionStreams, name) || matches(serverStreams, name))
}

func (s *Selection) all() bool { return s.Category == "" && len(s.Streams) == 0 }

// has reports whether a stream of an application is selected.
func (s *Selection) has(name string) bool {
	if OfServer(name) || matches(s.Exclude, name) {
		return false
	}
	return s.all() || s.Category != "" && strings.HasPrefix(name, s.Category+"-") || slices.Contains(s.Streams, name)
}

// hasGroupsOf reports whether the groups on a stream are selected.
func (s *Selection) hasGroupsOf(name string) bool {
	return s.has(name) || !matches(s.Exclude, name) && (s.all() || s.Category != "" && name == categoryPrefix+s.Category)
}

// hasParked reports whether a stream has the parked messages of a selected group.
func (s *Selection) hasParked(name string) bool {
	key, ok := strings.CutPrefix(name, groupPrefix)
	of, _, _ := strings.Cut(key, "::")
	return ok && strings.HasSuffix(name, parkedSuffix) && s.hasGroupsOf(of) && !matches(s.Exclude, name)
}

// filter returns an option that lets a server leave out most events that are not selected.
func (s *Selection) filter() eventstore.ReadOption {
	if s.all() {
		return eventstore.Options()
	}
	names := slices.Clone(s.Streams)
	if s.Category != "" {
		names = append(names, s.Category+"-", categoryPrefix+s.Category+"::")
	}
	prefixes := []string{groupconfig.Stream, settingsStream}
	for _, name := range names {
		prefixes = append(prefixes, name, metadataPrefix+name, groupPrefix+name, metadataPrefix+groupPrefix+name)
	}
	return eventstore.StreamPrefix(prefixes...)
}
