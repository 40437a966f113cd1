package checkpoints

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/goeventstore/eventstore"
)

// SkippedPrefix is followed by the name of a listener in the stream that records its skipped events.
const SkippedPrefix = "skipped-"

// Up to version 5.0, each running projection writes a report of its statistics about 250 ms after it has read an event.
const (
	statisticsStream = "$projections-$master"
	statisticsType   = "$statistics-report"
)

// FailureStream returns the stream in which a *listener.Listener records the events that it skips or parks, or "" if
// its policy has none. Package listener sets it when it is initialized, so that its public API needs no such method.
var FailureStream func(listener any) string

// Own says which records of $all are not events for one listener, because handling them would cause further records.
// The listener and its monitors must agree on that, or the listener seems to lag.
type Own struct {
	Name         string
	Failures     string // the stream of Config.OnFailure, or ""
	StorePrefix  string // the prefix of its StreamStore, or ""
	IsUnfiltered bool   // it has no Config.Where
	WritesToLog  bool   // it stores its checkpoints, failures or reports on the server
}

// Has reports whether e, as it is stored in the log, is such a record, or is what the server has derived from one.
func (o Own) Has(e *eventstore.Event) bool {
	// Two listeners that record failures could fail for each other's records without end. One that has a filter gets
	// them if the filter asks for them.
	hidesOthers := o.IsUnfiltered && o.Failures != ""

	source, isDerived := sourceOf(e)
	switch {
	case IsBookkeeping(e):
		return true
	case isStatistics(e):
		// These follow every write, also a handler's. So a listener gets them only on request, and if it causes none.
		return o.IsUnfiltered || o.WritesToLog
	case e.Type == Type:
		return o.isOfStore(e.Stream)
	case e.Type == "$>" && o.isOfFailures(e.Stream):
		return true
	case isDerived:
		isOfOthers := hidesOthers && strings.HasPrefix(source, SkippedPrefix)
		return isOfOthers || o.isOfStore(source) || o.isOfFailures(source)
	}

	isFailureRecord := e.Type == "$>" && bytes.HasPrefix(e.Metadata, []byte(`{"listener":`))
	return hidesOthers && isFailureRecord
}

// isStatistics reports whether e is a projection's report of statistics, or a link into the stream of those reports.
func isStatistics(e *eventstore.Event) bool {
	if e.Type == "$>" {
		_, target, _ := bytes.Cut(e.Data, []byte("@"))
		return string(target) == statisticsStream
	}
	return e.Type == statisticsType && e.Stream == statisticsStream
}

func (o Own) isOfStore(stream string) bool {
	return o.StorePrefix != "" && strings.HasPrefix(stream, o.StorePrefix)
}

// isOfFailures also accepts the default stream under any policy, because an earlier one may have written it.
func (o Own) isOfFailures(stream string) bool {
	rest, isSkipped := strings.CutPrefix(stream, SkippedPrefix+o.Name)
	isDefault := isSkipped && (rest == "" || strings.HasPrefix(rest, "/held"))
	return isDefault || stream == o.Failures
}

// sourceOf returns the stream that e is about, if e is its metadata or a link that a system projection has written.
func sourceOf(e *eventstore.Event) (stream string, isDerived bool) {
	switch {
	case !strings.HasPrefix(e.Stream, "$"):
		return "", false
	case strings.HasPrefix(e.Stream, "$$"):
		stream = e.Stream
	case e.Type == "$@":
		stream = string(e.Data)
	case e.Type == "$>":
		stream = linkedStream(e)
	}
	return strings.TrimPrefix(stream, "$$"), stream != ""
}

// linkedStream returns the stream of the record for which a system projection has written a link.
func linkedStream(link *eventstore.Event) string {
	// If that record is a link itself, $by_category links to its target, and only "$o" names the record's stream.
	if strings.HasPrefix(link.Stream, "$ce-") {
		var tag struct {
			Origin string `json:"$o"`
		}
		if json.Unmarshal(link.Metadata, &tag) == nil && tag.Origin != "" {
			return tag.Origin
		}
	}

	_, stream, _ := strings.Cut(string(link.Data), "@")
	return stream
}
