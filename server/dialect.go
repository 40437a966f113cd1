package server

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// Dialect selects how the server behaves where versions of the real server differ. The zero value is [Dialect41]. You
// can set each field independently, but presets such as [Dialect20] also reproduce smaller differences that have no
// field. The system projections behave like those of 4.1 in every dialect.
//
// Dialect20 and later presets require a certificate in Config.TLS. To run without one, set their TLS field to false.
//
// # TCP from Dialect20 on
//
// For users outside $admins, a real server may process the writes, deletes and transaction requests of one connection
// out of order. A transaction's writes and its commit can be reordered even for administrators. On a real server this
// happens by chance. This one always swaps two writes that are in flight together, so that tests are deterministic, and
// holds a write for up to 1 ms to wait for the next one. So only the first of many pipelined writes with exact expected
// versions succeeds. Config.NoAuth disables the swap.
//
// These changes can also affect a client that was written for an older server:
//
//   - A group's message timeout of 0 causes redelivery within a second, instead of disabling the timeout.
//   - A group's read batch must be smaller than its buffer.
//   - When a consumer disconnects or unsubscribes, each of its outstanding messages uses up one retry. Only a lost
//     connection can park them.
//   - Links bypass ACLs, and every write within a transaction requires write permission.
//   - Permissions are checked first, so an unauthorized user gets AccessDenied even from a node that is not ready or
//     not the leader.
//   - A user name or password of more than 127 bytes closes the connection.
//
// # Secondary indexes
//
// As on a real server, an index of Dialect260 and Dialect261 does not behave quite like a filter:
//
//   - A stream name without a hyphen is a category of its own.
//   - An index omits events whose stream or type starts with $, which includes links. It keeps the events of deleted
//     and truncated streams until they are scavenged. Reading it requires permission to read $all.
//   - A read uses only the prepare position of its start, which can be any number, and includes the start in both
//     directions. Reading forward from the end is rejected. A follower answers even if the client requires the leader.
//   - A subscription receives no checkpoints. Its caught-up notification carries the position of its last event, or its
//     start position if there was none. A subscription from the end starts at the last event in any index, which can be
//     before the end of the log.
//   - Stored events are sorted by prepare position within pages of up to 2,000. This differs from log order only for
//     TCP transactions: a subscription that is catching up misses the events that other clients wrote during a
//     transaction.
//   - A persistent subscription with an index as its filter can be created, but delivers nothing.
//   - In Dialect260, forward reads and subscriptions skip events after a restart or after 50,000 events. For example,
//     after 2,001 events, a restart and one more event, the 2,001st is missing.
type Dialect struct {
	// Numbers32 limits event numbers in requests to 32 bits and rejects larger ones as bad requests. Every client sees
	// 2147483647 as the version of a deleted stream.
	Numbers32 bool
	// NoIdentify rejects the IdentifyClient command as unknown.
	NoIdentify bool
	// OmitZeros omits fields whose value is 0, false or "" from replies, even if the protocol requires them.
	OmitZeros bool
	// LeaderNames calls the roles of nodes Leader and Follower instead of Master and Slave, and uses the newer keys in
	// gossip.
	LeaderNames bool
	// Filtered enables server-side filters for reads of $all and for subscriptions.
	Filtered bool
	// TLS requires TLS on Config.TCP and Config.HTTP. Config.TLS must be set, and Config.Secure must be empty.
	TLS bool
	// NoAnonymous denies clients without credentials access to every stream, regardless of its ACL.
	NoAnonymous bool
	// NoIndexes disables the secondary indexes, so that reading or subscribing to one fails with index-not-found. It
	// affects only Dialect260 and Dialect261, because other dialects treat an index name as an ordinary stream prefix.
	NoIndexes bool
	// NoAppendRecords leaves AppendSession as the only gRPC method for multi-stream appends, as in 25.1 to 26.0.2. That
	// method cannot check a stream without writing to it, or interleave streams in the order A, B, A. It affects only
	// Dialect260 and Dialect261.
	NoAppendRecords bool

	generation        core.Generation
	countsWholeEvents bool // metadata and event types count toward the size of an append, as in 24.10.4
}

// Dialect393 emulates 3.9.3 and earlier.
func Dialect393() Dialect {
	return Dialect{Numbers32: true, NoIdentify: true, generation: core.Generation393}
}

// Dialect394 emulates 3.9.4. It differs from 4.1 in three ways: replies to writes lack the current version, messages of
// persistent subscriptions lack the retry count, and a soft delete stores 2147483647.
func Dialect394() Dialect { return Dialect{generation: core.Generation394} }

// Dialect41 emulates 4.1. It is the default.
func Dialect41() Dialect { return Dialect{} }

// Dialect50 emulates 5.0. A scavenge is acknowledged when it starts, administrators and operators manage persistent
// subscriptions, most HTTP requests require authentication, and an event is not a link unless its data begins with a
// number.
func Dialect50() Dialect { return Dialect{generation: core.Generation50} }

// Dialect20 emulates 20.6 to 20.10, which have leaders and followers, filters and TLS on every port, return positions
// for an idempotent retry of a write, and reject anonymous consumers. Two writes by a user other than an administrator
// are reordered if they are in flight together on one connection.
func Dialect20() Dialect {
	return Dialect{LeaderNames: true, Filtered: true, TLS: true, generation: core.Generation20}
}

// Dialect2110 emulates 21.10. Unlike [Dialect20], it rejects a soft delete of a stream that was never written, and
// deletes accept an expected version of -4 and return the current version.
func Dialect2110() Dialect {
	d := Dialect20()
	d.generation = core.Generation2110
	return d
}

// Dialect226 emulates 22.6 to 22.10. Unlike [Dialect2110], it omits zero values from replies, gives every client 64-bit
// event numbers, and does not reply to an unauthorized scavenge request.
func Dialect226() Dialect {
	d := Dialect2110()
	d.OmitZeros = true
	d.generation = core.Generation226
	return d
}

// Dialect2310 emulates 23.10. It is [Dialect226] without anonymous access.
func Dialect2310() Dialect {
	d := Dialect226()
	d.NoAnonymous = true
	d.generation = core.Generation2310
	return d
}

// Dialect260 emulates KurrentDB 26.0.3. Unlike in [Dialect261], its secondary indexes skip events after a restart or
// after 50,000 events, and a multi-stream append accepts only ASCII event types.
func Dialect260() Dialect {
	d := Dialect2310()
	d.generation = core.Generation260
	return d
}

// Dialect261 emulates KurrentDB 26.1. It has multi-stream appends and secondary indexes, both of which require gRPC.
// Over TCP it behaves like [Dialect2310], because the real server supports TCP only with a licensed plugin, of which
// there are no recordings.
func Dialect261() Dialect {
	d := Dialect2310()
	d.generation = core.Generation261
	return d
}

// presets lists the named dialects, oldest first. A dialect covers the server versions from its first version up to,
// but not including, the first version of the next entry.
var presets = []struct {
	name  string
	first []int
	make  func() Dialect
}{
	{"3.9.3", []int{1, 0, 0}, Dialect393},
	{"3.9.4", []int{3, 9, 4}, Dialect394},
	{"4.1", []int{4, 0, 0}, Dialect41},
	{"5.0", []int{5, 0, 0}, Dialect50},
	{"20.10", []int{20, 0, 0}, Dialect20}, // also 21.2 and 21.6: deletes changed only in 21.10
	{"21.10", []int{21, 10, 0}, Dialect2110},
	{"22.6", []int{22, 0, 0}, Dialect226},
	{"23.10", []int{23, 0, 0}, Dialect2310}, // from 23.6, the first version to reject anonymous clients
	{"26.0", []int{25, 0, 0}, Dialect260},   // starts at 25.0, the first release of KurrentDB
	{"26.1", []int{26, 1, 0}, Dialect261},
}

// DialectNames returns the names of the presets, oldest first.
func DialectNames() []string {
	names := make([]string, len(presets))
	for i := range presets {
		names[i] = presets[i].name
	}
	return names
}

// ParseDialect returns the preset that is closest to a version of the real server. It accepts the names from
// [DialectNames] and any other version, such as "22.10", "v24.10.4", "5.0.11.0" or "23.10.1-bookworm-slim".
//
// For the exact name "24.10" and for versions from 24.10.4 on, the result differs from [Dialect2310] in that metadata
// and types count toward the size of an append. Other spellings without a patch number, such as "v24.10", mean 24.10.0.
//
// To emulate the multi-stream appends of 25.1 to 26.0.2, set Dialect.NoAppendRecords yourself, because asking for one
// of those versions does not set it.
func ParseDialect(name string) (Dialect, error) {
	if version, ok := parseVersion(name); ok {
		for _, preset := range slices.Backward(presets) {
			if slices.Compare(version, preset.first) >= 0 {
				d := preset.make()
				isRecent := name == "24.10" || slices.Compare(version, []int{24, 10, 4}) >= 0
				d.countsWholeEvents = isRecent && d.generation == core.Generation2310
				return d, nil
			}
		}
	}

	return Dialect{}, fmt.Errorf("unknown dialect %q: use one of %s, or a server version such as 22.10.5",
		name, strings.Join(DialectNames(), ", "))
}

// versionPattern matches a server version: two to four numbers, and an optional build or image suffix. The major
// version must be 1 to 5 or a year from 20 on, because there were no releases in between.
var versionPattern = regexp.MustCompile(`^v?([1-5]|[2-9]\d)\.(\d\d?)(?:\.(\d{1,4})(?:\.\d+)?)?(?:[-+][\w.+-]+)?$`)

// parseVersion returns the major, minor and patch numbers of a version string.
func parseVersion(text string) (version []int, ok bool) {
	match := versionPattern.FindStringSubmatch(text)
	if match == nil {
		return nil, false
	}

	for _, digits := range match[1:] {
		n, _ := strconv.Atoi(digits) // a missing patch number becomes 0
		version = append(version, n)
	}
	return version, true
}

// rules converts the dialect to the type that the internal packages use.
func (d *Dialect) rules() *core.Rules {
	return &core.Rules{
		Numbers32:         d.Numbers32,
		NoIdentify:        d.NoIdentify,
		OmitZeros:         d.OmitZeros,
		LeaderNames:       d.LeaderNames,
		Filtered:          d.Filtered,
		TLS:               d.TLS,
		NoAnonymous:       d.NoAnonymous,
		NoIndexes:         d.NoIndexes,
		NoAppendRecords:   d.NoAppendRecords,
		Kurrent:           d.generation >= core.Generation260,
		CountsWholeEvents: d.countsWholeEvents,
		Generation:        d.generation,
	}
}
