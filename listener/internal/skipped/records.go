// Package skipped keeps the records of the events that a listener has skipped or parked. A record is a link to the event, with
// the error in its metadata.
//
//   - A record is stored before the checkpoint passes its event, so no event is dropped without one.
//   - A record becomes void before a listener that starts ahead of its event handles anything, so that the listener and
//     ReplayFailed do not both apply the event.
//   - Any other record stays valid until ReplayFailed has passed it, also after a move to another server.
//   - A lost record is never taken for a handled event; see Log.MayHaveLost.
package skipped

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/redact"
)

// StreamOf implements listener.SkippedStream.
func StreamOf(listener string) string { return "skipped-" + listener }

// Failure is listener.Failure.
type Failure struct {
	Event    eventstore.ResolvedEvent
	Listener string
	Stream   string
	Number   int64
	Attempts int
	Error    string
	Key      string
	Held     int
}

// metadata is the metadata of the link to an event that a listener has given up on.
type metadata struct {
	Listener  string                `json:"listener"`
	Stream    string                `json:"stream"`
	Number    int64                 `json:"number"`
	Attempts  int                   `json:"attempts"`
	Error     string                `json:"error"`
	At        eventstore.Checkpoint `json:"at,omitzero"`        // after the event, if it was read from $all; earlier releases omit it
	Partition string                `json:"partition,omitzero"` // that has given up on it, such as "partition-3"
}

// parseMetadata returns false for an event that no listener has written.
func parseMetadata(e *eventstore.ResolvedEvent) (m metadata, ok bool) {
	ok = e.Link != nil && json.Unmarshal(e.Link.Metadata, &m) == nil && m.Attempts != 0
	return m, ok
}

// isAfter reports whether a listener at this checkpoint gets the event. For an old record of $all, only Start shows that.
func (r *metadata) isAfter(at eventstore.Checkpoint) bool {
	return ordering.After(cmp.Or(r.At, eventstore.After(r.Number)), at)
}

// maxErrorText is how many bytes of a handler's error are stored.
const maxErrorText = 8 << 10

// ErrorText returns as much of a handler's error as is stored.
func ErrorText(err error) string {
	text := redact.Error(err)
	return strings.ToValidUTF8(text[:min(len(text), maxErrorText)], "")
}

// asLink turns the record of a removed event into a link without its target, which is what other records become after a removal.
func asLink(e *eventstore.ResolvedEvent) {
	if e.Link == nil && e.Event.Type == checkpoints.RemovedType {
		e.Link, e.Event = e.Event, nil
	}
}

// Record is a record as it was read. Its Event has the record itself as the link.
type Record struct {
	Failure
	Partition string // that has given up on the event, such as "partition-3"
	IsVoid    bool

	stored metadata
}

// IsAfter reports whether a listener at this checkpoint is still going to get the event.
func (r *Record) IsAfter(at eventstore.Checkpoint) bool { return r.stored.isAfter(at) }

// Records returns the records of a stream, oldest first and including void ones.
func Records(
	ctx context.Context, c *eventstore.Client, stream string, from eventstore.Checkpoint, opts []eventstore.ReadOption,
) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		loadVoids := sync.OnceValues(func() (voidList, error) { return readVoids(ctx, c, stream, opts) })
		for e, err := range c.ReadStream(ctx, stream, from, opts...) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				return
			}
			var voids voidList
			if err == nil {
				voids, err = loadVoids()
			}
			if err != nil {
				yield(Record{}, err)
				return
			}
			asLink(&e)
			m, isRecord := parseMetadata(&e)
			if !isRecord {
				continue
			}
			f := Failure{Event: e, Listener: m.Listener, Stream: m.Stream, Number: m.Number, Attempts: m.Attempts, Error: m.Error}
			if !yield(Record{Failure: f, Partition: m.Partition, IsVoid: voids.covers(&m, e.Link.Number), stored: m}, nil) {
				return
			}
		}
	}
}
