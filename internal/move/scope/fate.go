package scope

import (
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Fate is what a move does with a stream.
type Fate int

// The fates of streams.
const (
	LeftBehind Fate = iota // the target will not have it, so the plan names it
	Copied                 // with its events and metadata, if it is selected
	Rebuilt                // the target writes its own
	Projected              // the projections of the target write its events. Metadata that a user has set are copied
	OfGroups               // it moves with the groups
)

// Kind is a row of the table of streams.
type Kind struct {
	Fate Fate
	// Note is what the plan says about such streams. It is empty if a user does not need to know.
	Note string

	patterns []string
}

// The kinds that need more than a note.
var (
	Settings = &Kind{
		LeftBehind, "the default access lists of the server are not copied: set them on the target, or its own defaults apply",
		[]string{access.SettingsStream, eventstore.AllStreams},
	} // only the metadata of $all exist
	Policies = &Kind{
		LeftBehind, "authorization policies are not copied: set them on the target",
		[]string{"$authorization-policy-settings", "$policies"},
	}
	Users = &Kind{LeftBehind, "users are not copied: create them on the target", []string{UserPrefix + "*"}}
	// Definitions has the code, the state and the results of projections.
	Definitions = &Kind{LeftBehind, "projections and their streams are not copied: create them on the target", []string{ProjectionPrefix + "*"}}
)

// The beginnings of the names of some streams.
const (
	UserPrefix       = "$user-"
	ProjectionPrefix = "$projections-"
	CategoryPrefix   = "$ce-"
	TypePrefix       = "$et-"
)

// table says what becomes of each stream. The first row with a matching pattern counts. A pattern that ends with * stands
// for all names that begin with the rest.
//
// Programs may write streams whose names begin with $, so the last row copies each name that no server is known to use.
// In the names that servers use, a stream is left behind unless a row says otherwise.
var table = []*Kind{
	{Fate: Projected, patterns: []string{CategoryPrefix + "*", "$et", TypePrefix + "*", "$bc-*", "$category-*", "$streams"}},
	{Fate: OfGroups, patterns: []string{groupconfig.Stream + "*", groupconfig.Prefix + "*"}},
	{Fate: Rebuilt, patterns: []string{
		"$stats-*", "$scavenges", "$scavenges-*", "$scavengePoints", "$epoch-information", "$event-types", "$streams-created", "$mem-*", "$idx-*",
		"$users", "$users-*", ProjectionPrefix + "$*", // the list of projections, and the system projections
	}},
	Settings, Policies, Users, Definitions,
	{
		Note: "these streams configure features of the server, and are not copied: set the features up on the target",
		patterns: []string{
			"$connectors*", "$conn-*", "$auto-scavenge*", "$registry", "$registry-*", "$registry/*", "$UserIndex-*", "$data-protection-*", streammeta.Prefix + "*",
		},
	},
	{Fate: Copied, Note: "streams whose names begin with $ are copied, because no server is known to write them", patterns: []string{"$*"}},
}

var ofPrograms = &Kind{Fate: Copied}

// KindOf returns the row of the table for a stream. For metadata, pass the stream that they belong to.
func KindOf(stream string) *Kind {
	if strings.HasPrefix(stream, "$") {
		for _, kind := range table {
			if Matches(kind.patterns, stream) {
				return kind
			}
		}
	}
	return ofPrograms
}

// OfServer reports whether the server writes a stream by itself. The events of such a stream are not copied.
func OfServer(stream string) bool { return KindOf(stream).Fate != Copied }

// Renumbered reports whether a stream has the events of other streams, which have other numbers or positions in a copy.
func Renumbered(stream string) bool {
	return stream == eventstore.AllStreams || strings.HasPrefix(stream, CategoryPrefix) || strings.HasPrefix(stream, TypePrefix)
}
