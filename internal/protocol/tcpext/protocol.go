package tcpext

import "github.com/goeventstore/eventstore/messages"

// Protocol describes what the client can do and must expect over one of its two protocols. Code above the bridge asks
// for the property that it depends on instead of the protocol's name. What also depends on the version of the node is
// known only after connecting, see transport.Session.
type Protocol struct {
	// These fields say which features the protocol offers.

	AppendStreams bool // atomic appends to several streams, if the node has them
	Indexes       bool // reads of secondary indexes, if the node has them
	Tokens        bool // bearer tokens as credentials
	GroupsOnAll   bool // persistent subscriptions to $all
	GroupInfo     bool // the command GetGroupInfo
	// GroupPositions means that each event of a group has its position in $all, see PositionIn.
	GroupPositions bool
	// UpdatesAnyStrategy means that a group can be updated with the strategy PinnedByCorrelation.
	UpdatesAnyStrategy bool

	// These fields describe the ordering and the size limits of requests.

	// Ordered means that requests arrive in the order in which they were sent, and that none arrives after a lost one.
	Ordered bool
	// Chains means that appends keep their order across streams if they are sent as Chained.
	Chains bool
	// LimitsCredentials means that a login or password can be too long for some server versions.
	LimitsCredentials bool
	// LimitsAppends means that the node has its own limit for the size of an append, besides that of a frame.
	LimitsAppends bool

	// These fields describe how the protocol splits a read into pages.

	// Cursors means that the pages of a long read share one call, see PageRequest. Only the last page of the call
	// reports the last event number of the stream. A large or slow page ends early, and the node waits for a slow
	// client.
	Cursors bool
	// FillsFilteredPages means that the count of a filtered page counts matches, and that the node searches until the
	// page is full, however long that takes.
	FillsFilteredPages bool
	// RecordPositions means that the node reports where the next page of $all begins and where the log ends. Without
	// it, only the positions of visible events are known, and a page continues from a Position.Marker.
	RecordPositions bool
}

var (
	overTCP = Protocol{
		UpdatesAnyStrategy: true,
		Ordered:            true,
		LimitsCredentials:  true,
		RecordPositions:    true,
	}
	overGRPC = Protocol{
		AppendStreams:      true,
		Indexes:            true,
		Tokens:             true,
		GroupsOnAll:        true,
		GroupInfo:          true,
		GroupPositions:     true,
		Chains:             true,
		LimitsAppends:      true,
		Cursors:            true,
		FillsFilteredPages: true,
	}
)

// ProtocolOf returns the properties of gRPC or of TCP. The caller must not modify them.
func ProtocolOf(grpc bool) *Protocol {
	if grpc {
		return &overGRPC
	}
	return &overTCP
}

// LeaderQuestion is the stream that the client and the bridge read to find out whether a node is the leader. It does
// not exist, and its name has no $, so that the read is cheap and needs no special permission.
const LeaderQuestion = "leader-question"

// CheckLeader asks whether a node is the leader. Its body and its reply are the same as for a ReadEvent of
// LeaderQuestion. The bridge skips the read if it can.
const CheckLeader messages.Command = 0xE5
