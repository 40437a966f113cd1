package scope

import (
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Treatment says what a copy between servers does with a stream.
type Treatment int

// The ways to treat a stream.
const (
	LeftBehind Treatment = iota // not copied, and listed in a note
	Copied                      // with its events and metadata, if it is selected
	Rebuilt                     // the target writes its own
	Projected                   // rebuilt by the target's projections; only metadata that a user set is copied
	OfGroups                    // copied as part of a persistent subscription group
)

// Kind is a class of streams that a move treats alike.
type Kind struct {
	Treatment Treatment
	// Note is the message that the plan prints about such streams, or empty if there is nothing to report.
	Note string

	patterns []string
}

// The kinds that need special handling beyond a note.
var (
	Settings = &Kind{
		LeftBehind, "the server's default ACLs are not copied; set them on the target, or its own defaults will apply",
		[]string{access.SettingsStream, eventstore.AllStreams},
	} // only the metadata of $all exist
	Policies = &Kind{
		LeftBehind, "authorization policies are not copied; set them on the target",
		[]string{"$authorization-policy-settings", "$policies"},
	}
	Users = &Kind{LeftBehind, "users are not copied; create them on the target", []string{UserPrefix + "*"}}
	// Definitions holds the code, state and results of projections.
	Definitions = &Kind{
		LeftBehind, "projections and their streams are not copied; create them on the target",
		[]string{ProjectionPrefix + "*"},
	}
)

// Name prefixes of system streams.
const (
	UserPrefix       = "$user-"
	ProjectionPrefix = "$projections-"
	CategoryPrefix   = "$ce-"
	TypePrefix       = "$et-"
)

// table decides how a copy treats each stream whose name starts with $. The first row that matches applies, and a
// trailing * in a pattern matches any suffix.
var table = []*Kind{
	{Treatment: Projected, patterns: []string{CategoryPrefix + "*", "$et", TypePrefix + "*", "$bc-*", "$category-*", "$streams"}},
	{Treatment: OfGroups, patterns: []string{groupconfig.Stream + "*", groupconfig.Prefix + "*"}},
	{Treatment: Rebuilt, patterns: []string{
		"$stats-*", "$scavenges", "$scavenges-*", "$scavengePoints", "$epoch-information", "$event-types",
		"$streams-created", "$mem-*", "$idx-*",
		// The last pattern covers the built-in projections' definitions, and the list of all projections.
		"$users", "$users-*", ProjectionPrefix + "$*",
	}},
	Settings, Policies, Users, Definitions,
	{
		Note: "these streams configure server features and are not copied; set up the features on the target",
		patterns: []string{
			"$connectors*", "$conn-*", "$auto-scavenge*", "$registry", "$registry-*", "$registry/*", "$UserIndex-*", "$all-indexes",
			"$data-protection-*", streammeta.Prefix + "*",
		},
	},
	{
		// Any other stream whose name starts with $ may belong to an application, so copy it.
		Treatment: Copied,
		Note:      "streams whose names start with $ are copied, because they are not known system streams",
		patterns:  []string{"$*"},
	},
}

var applicationStreams = &Kind{Treatment: Copied}

// KindOf classifies a stream by its name. For a metadata stream, pass the name of the stream that it describes.
func KindOf(stream string) *Kind {
	if strings.HasPrefix(stream, "$") {
		for _, kind := range table {
			if Matches(kind.patterns, stream) {
				return kind
			}
		}
	}
	return applicationStreams
}

// OfServer reports whether a stream is written by the server itself, in which case its events are not copied.
func OfServer(stream string) bool { return KindOf(stream).Treatment != Copied }

// Renumbered reports whether a stream collects events from other streams, so that its event numbers or positions can
// differ in a copy.
func Renumbered(stream string) bool {
	return stream == eventstore.AllStreams || strings.HasPrefix(stream, CategoryPrefix) || strings.HasPrefix(stream, TypePrefix)
}
