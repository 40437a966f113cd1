package core

import (
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// Rules say what differs between the versions of a real server. The switches are those of server.Dialect, and
// Generation decides about everything else.
type Rules struct {
	Numbers32, NoIdentify, OmitZeros, LeaderNames, Filtered, TLS, NoAnonymous, NoIndexes, NoAppendRecords bool

	// Kurrent is true for dialects 26.0 and 26.1, which follow KurrentDB 26.1.0 over gRPC. All other dialects follow 23.10.6.
	Kurrent bool
	// CountsWholeEvents makes metadata and types count toward MaxAppendSize, as they always do with Kurrent.
	CountsWholeEvents bool

	Generation Generation

	// These are the options of a real server, in bytes. With 0, only the default limits of each protocol apply.
	MaxAppendSize, MaxAppendEventSize int

	origin *Rules // the rules from which forGRPC has made these, else nil
}

// forGRPC returns the rules for requests over gRPC. They are at least those of 23.10.
func (d *Rules) forGRPC() *Rules {
	rules := *d
	rules.Generation, rules.origin = max(d.Generation, Generation2310), d
	return &rules
}

// shared returns the rules for what must be the same for all protocols: permissions and stored formats.
func (d *Rules) shared() *Rules {
	if d.origin != nil {
		return d.origin
	}
	return d
}

// Generation is a range of versions, such as 20.6 to 20.10.
type Generation int

// The generations, named after their first version.
const (
	Generation393 Generation = iota - 2
	Generation394
	Generation41 // 4.1, the default
	Generation50
	Generation20
	Generation2110
	Generation226
	Generation2310
	Generation260
	Generation261
)

// Version returns the version that the server reports.
func (d *Rules) Version() string {
	return [...]string{
		"3.9.3.0", "3.9.4.0", "4.1.4.0", "5.0.11.0", "20.10.5.0", "21.10.11.0", "22.10.5.0", "23.10.6.0", "26.0.3", "26.1.0",
	}[d.Generation-Generation393]
}

// StateName returns the name that the server reports for the role of a node.
func (d *Rules) StateName(s quorum.State) string {
	if d.LeaderNames {
		switch s {
		case quorum.Master:
			return "Leader"
		case quorum.PreMaster:
			return "PreLeader"
		case quorum.Slave:
			return "Follower"
		default:
		}
	}
	return string(s)
}

// SoftDeleteNumber returns the value of $tb in the metadata of a soft-deleted stream.
func (d *Rules) SoftDeleteNumber() int64 {
	if d.Numbers32 || d.shared().Generation <= Generation394 {
		return messages.DeletedNumber32
	}
	return messages.DeletedNumber
}

// PublishesUncommitted reports whether a leader that steps down lets clients read the events that no majority has. Up
// to 3.9 a real leader indexes all that it has written. In 4.1 and 5.0, IndexCommitterService does so when the node stops
// leading. From 20.6 on it never passes the replication checkpoint.
func (d *Rules) PublishesUncommitted() bool { return d.Generation < Generation20 }

// ReadsAsLeader reports whether a node in a state serves reads that require the leader. From 23.10 on, one that has just
// been elected does, although it may not show the last writes of its predecessor yet.
func (d *Rules) ReadsAsLeader(s quorum.State) bool {
	isEarly := s == quorum.PreMaster && d.shared().Generation >= Generation2310
	return s == quorum.Master || isEarly
}

// confirmsUncommitted reports whether such a leader also confirms their writes. In 3.9 that needs the acks of a majority.
func (d *Rules) confirmsUncommitted() bool {
	return d.PublishesUncommitted() && d.Generation >= Generation41
}

// GroupRules returns the rules for persistent subscriptions.
func (d *Rules) GroupRules() groups.Rules {
	return groups.Rules{
		FreeSlots: d.Generation >= Generation50, KeepCounts: d.Generation >= Generation20, ZeroTimeout: d.Generation >= Generation20,
		ReplaysLast: d.Generation >= Generation2110,
	}
}

// AdaptWriteAnswer changes the reply to a write from that of 4.1 to that of this version.
func (d *Rules) AdaptWriteAnswer(a *messages.AppendCompleted) {
	switch {
	case d.Generation <= Generation394:
		a.HasCurrent = false
	case d.Generation >= Generation20 && a.Result == messages.AccessDenied:
		a.Message = "Access Denied"
	}
}

// JSON makes r read JSON as this version does, and returns it.
func (d *Rules) JSON(r *dotnet.JSONReader) *dotnet.JSONReader {
	r.Core = d.shared().Generation >= Generation20
	return r
}

// refusedRead returns the text of a refused read. Older versions have none.
func (d *Rules) refusedRead() string {
	if d.Generation >= Generation20 {
		return textDenied
	}
	return ""
}

// badArgument returns the text of .NET for an argument that is not valid. .NET Core, on which 20.6 and later versions
// run, has another form.
func (d *Rules) badArgument(text, argument string) string {
	if d.Generation >= Generation20 {
		return text + " (Parameter '" + argument + "')"
	}
	return text + "\nParameter name: " + argument
}
