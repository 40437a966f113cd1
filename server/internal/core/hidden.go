package core

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
)

// epochStream is the stream in which EventStoreDB records leader elections. The embedded server never writes to it.
const epochStream = "$epoch-information"

// HiddenFromAll reports whether $all omits the events of a stream, in reads, subscriptions and groups. The stream's
// metadata is not hidden. See docs/maintainers/protocol.md, "Streams that `$all` hides".
func (d *Rules) HiddenFromAll(stream string) bool {
	if d.Generation < Generation2110 || !strings.HasPrefix(stream, "$") {
		return false
	}
	rest, ofGroup := strings.CutPrefix(stream, "$persistentsubscription-"+access.AllStreams+"::")
	isGroupState := ofGroup && (strings.HasSuffix(rest, "-checkpoint") || strings.HasSuffix(rest, "-parked"))
	return stream == epochStream || isGroupState
}

// hiddenFromPlainRead reports whether an unfiltered read of $all omits the events of a stream. It omits the same
// streams as a filtered read. When we emulate EventStoreDB 20.10, it also omits the stream of leader elections.
func (d *Rules) hiddenFromPlainRead(stream string) bool {
	isHiddenEpoch := d.Generation == Generation20 && stream == epochStream
	return d.HiddenFromAll(stream) || isHiddenEpoch
}
