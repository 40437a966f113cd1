package server

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// Dialect says how a server behaves where real servers of different versions differ. The zero value is Dialect41. Each
// switch works alone. The presets, such as Dialect20, also know smaller differences of their versions. The projections
// are those of 4.1 in all dialects.
//
// The presets from Dialect20 on need a certificate in Config.TLS. To run without one, set their field TLS to false.
type Dialect struct {
	// Numbers32: event numbers in requests have 32 bits, larger ones are bad requests, and the number of a deleted
	// stream is 2147483647 for all clients.
	Numbers32 bool
	// NoIdentify: the command IdentifyClient is unknown.
	NoIdentify bool
	// OmitZeros: replies do not contain fields with the value 0, false or "", even if the protocol requires them.
	OmitZeros bool
	// LeaderNames: the roles of nodes are Leader and Follower, not Master and Slave, and the gossip document has the
	// newer keys.
	LeaderNames bool
	// Filtered: the server can filter reads of all streams and subscriptions.
	Filtered bool
	// TLS: Config.TCP and Config.HTTP use TLS. Config.TLS is required, and Config.Secure must be empty.
	TLS bool
	// NoAnonymous: clients without credentials may not read or write any stream, whatever its access list says.
	NoAnonymous bool
	// NoIndexes: the secondary indexes are switched off, so a read of one or a subscription to one fails with
	// index-not-found. It changes only Dialect261. In other dialects the name of an index is an ordinary stream prefix.
	NoIndexes bool
	// NoAppendRecords: the only gRPC method for appends to several streams is AppendSession, as in 25.1 to 26.0.2. It
	// cannot check a stream without writing to it, or store events in the order A, B, A. It changes only Dialect261.
	NoAppendRecords bool

	generation core.Generation
}

// Dialect393 is the behaviour of 3.9.3 and older versions.
func Dialect393() Dialect {
	return Dialect{Numbers32: true, NoIdentify: true, generation: core.Generation393}
}

// Dialect394 is the behaviour of 3.9.4. It differs from 4.1 in three points: replies to writes do not have the current
// version, messages of persistent subscriptions do not have the number of retries, and a soft delete stores 2147483647.
func Dialect394() Dialect { return Dialect{generation: core.Generation394} }

// Dialect41 is the behaviour of 4.1, the default.
func Dialect41() Dialect { return Dialect{} }

// Dialect50 is the behaviour of 5.0: a scavenge gets its reply when it begins, administrators and operators manage
// persistent subscriptions, most HTTP requests need a user, and an event whose data do not begin with a number is not a
// link.
func Dialect50() Dialect { return Dialect{generation: core.Generation50} }

// Dialect20 is the behaviour of 20.6 to 20.10: leaders and followers, filters, TLS on every port, positions in the
// reply to a repeated write, and no anonymous consumers. Two writes of a user who is not an administrator change places
// if they are in flight together on one connection.
func Dialect20() Dialect {
	return Dialect{LeaderNames: true, Filtered: true, TLS: true, generation: core.Generation20}
}

// Dialect2110 is the behaviour of 21.10. It differs from Dialect20: a soft delete of a stream that was never
// written is refused, and deletes accept an expected version of -4 and return the current version.
func Dialect2110() Dialect {
	d := Dialect20()
	d.generation = core.Generation2110
	return d
}

// Dialect226 is the behaviour of 22.6 to 22.10. It differs from Dialect2110: replies omit zeros, all clients have
// 64-bit event numbers, and a scavenge without the right gets no reply.
func Dialect226() Dialect {
	d := Dialect2110()
	d.OmitZeros, d.generation = true, core.Generation226
	return d
}

// Dialect2310 is the behaviour of 23.10. It is Dialect226 without anonymous access.
func Dialect2310() Dialect {
	d := Dialect226()
	d.NoAnonymous, d.generation = true, core.Generation2310
	return d
}

// Dialect261 is the behaviour of KurrentDB 26.1. Only this dialect has appends to several streams and secondary
// indexes, both over gRPC. Over TCP it follows Dialect2310, because a real server has TCP only with a licensed plugin,
// of which there are no recordings.
func Dialect261() Dialect {
	d := Dialect2310()
	d.generation = core.Generation261
	return d
}

// presets has the dialects by name, the oldest version first. Each stands for the versions from its first one up to the
// first one of the next dialect.
var presets = []struct {
	name  string
	first []int
	make  func() Dialect
}{
	{"3.9.3", []int{1, 0, 0}, Dialect393},
	{"3.9.4", []int{3, 9, 4}, Dialect394},
	{"4.1", []int{4, 0, 0}, Dialect41},
	{"5.0", []int{5, 0, 0}, Dialect50},
	{"20.10", []int{20, 0, 0}, Dialect20}, // 21.2 and 21.6 still delete streams as 20.10 does
	{"21.10", []int{21, 10, 0}, Dialect2110},
	{"22.6", []int{22, 0, 0}, Dialect226},
	{"23.10", []int{23, 0, 0}, Dialect2310}, // 23.6 refuses anonymous clients already
	{"26.1", []int{25, 0, 0}, Dialect261},   // 25.0 is the first KurrentDB
}

// DialectNames returns the names of the presets, the oldest version first.
func DialectNames() []string {
	names := make([]string, len(presets))
	for i := range presets {
		names[i] = presets[i].name
	}
	return names
}

// ParseDialect returns the preset that behaves most like a version of a real server. The version is a name of
// DialectNames, or any other, such as "22.10", "v24.10.4", "5.0.11.0" or "23.10.1-bookworm-slim".
func ParseDialect(name string) (Dialect, error) {
	if version, ok := parseVersion(name); ok {
		for _, preset := range slices.Backward(presets) {
			if slices.Compare(version, preset.first) >= 0 {
				return preset.make(), nil
			}
		}
	}
	return Dialect{}, fmt.Errorf("no dialect is called %q: there are %s; or name the version of a real server, such as 22.10.5",
		name, strings.Join(DialectNames(), ", "))
}

// versionPattern matches two to four numbers, and the suffix that a build or an image may have. The first number is 1
// to 5, or a year from 20 on: there are no releases in between.
var versionPattern = regexp.MustCompile(`^v?([1-5]|[2-9]\d)\.(\d\d?)(?:\.(\d{1,4})(?:\.\d+)?)?(?:[-+][\w.+-]+)?$`)

// parseVersion returns the first three numbers of a version.
func parseVersion(text string) (version []int, ok bool) {
	match := versionPattern.FindStringSubmatch(text)
	if match == nil {
		return nil, false
	}
	for _, digits := range match[1:] {
		n, _ := strconv.Atoi(digits) // a missing number is 0
		version = append(version, n)
	}
	return version, true
}

// rules returns the dialect in the form that the internal packages use.
func (d *Dialect) rules() *core.Rules {
	return &core.Rules{
		Numbers32: d.Numbers32, NoIdentify: d.NoIdentify, OmitZeros: d.OmitZeros, LeaderNames: d.LeaderNames, Filtered: d.Filtered,
		TLS: d.TLS, NoAnonymous: d.NoAnonymous, NoIndexes: d.NoIndexes, NoAppendRecords: d.NoAppendRecords,
		Kurrent: d.generation >= core.Generation261, Generation: d.generation,
	}
}
