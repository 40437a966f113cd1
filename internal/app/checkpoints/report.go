package checkpoints

import (
	"bytes"
	"strings"

	"github.com/goeventstore/eventstore"
)

const (
	// ReportCategory is the category of the streams that listener.Config.Report writes. Each event in them has a Record
	// without a lease, whose Checkpoint only says how far the listener has got.
	ReportCategory = "listener_report"
	// ReportPrefix is followed by the name of the listener.
	ReportPrefix = ReportCategory + "-"
)

// HeldType is the type of the records that list the events which a listener holds.
const HeldType = "listener-held"

// IsBookkeeping reports whether an event of $all belongs to a report or a list of held events. No listener receives those.
func IsBookkeeping(e *eventstore.Event) bool { return e.Type == HeldType || isReport(e) }

// isReport reports whether an event of $all is a report, the metadata of its stream, or a link to one of them.
func isReport(e *eventstore.Event) bool {
	stream := e.Stream
	switch e.Type {
	case "$>":
		_, target, _ := bytes.Cut(e.Data, []byte("@"))
		stream = string(target)
	case "$@":
		stream = string(e.Data)
	}
	return strings.HasPrefix(strings.TrimPrefix(stream, "$$"), ReportPrefix)
}
