package core

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
)

// epochStream is where a real server records each election. The embedded server does not write it.
const epochStream = "$epoch-information"

// HiddenFromAll reports whether $all leaves out the events of a stream, in reads, subscriptions and groups. The metadata
// of such a stream are not hidden. See docs/maintainers/protocol.md, "Streams that `$all` hides".
func (d *Rules) HiddenFromAll(stream string) bool {
	if d.Generation < Generation2110 || !strings.HasPrefix(stream, "$") {
		return false
	}
	rest, ofGroup := strings.CutPrefix(stream, "$persistentsubscription-"+access.AllStreams+"::")
	return stream == epochStream || ofGroup && (strings.HasSuffix(rest, "-checkpoint") || strings.HasSuffix(rest, "-parked"))
}

// hiddenFromPlainRead is HiddenFromAll for a read without a filter. 20.10 hides one stream, and only from such reads.
func (d *Rules) hiddenFromPlainRead(stream string) bool {
	return d.HiddenFromAll(stream) || d.Generation == Generation20 && stream == epochStream
}
