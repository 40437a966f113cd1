// Package index defines the names of KurrentDB's secondary indexes and which events they contain. A client reads an
// index as $all, with the index name as the only stream prefix of its filter.
package index

import (
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/messages/pb"
)

const prefix = "$idx-"

// The name of a category or of an event type follows these prefixes in the name of its index.
const (
	CategoryPrefix = "$idx-ce-"
	TypePrefix     = "$idx-et-"
)

// All is the index that contains every indexed event.
const All = "$idx-all"

// IsName reports whether a stream prefix is the name of an index.
func IsName(name string) bool { return strings.HasPrefix(name, prefix) }

// NeedsGRPC returns the error for reading an index over TCP, where the server would find no events.
func NeedsGRPC(name string) error {
	return fmt.Errorf("%w: the index %q requires KurrentDB 26.1 or later over gRPC; %s", errors.ErrUnsupported, name, Advice)
}

// Advice says what to do on a server without indexes.
const Advice = "filter by category, stream prefix or event type instead, which works on every server"

// Category returns the stream category that an index covers, or "" if it is not a category index.
func Category(name string) string { return after(name, CategoryPrefix) }

// EventType returns the event type that an index covers, or "" if it is not an event type index.
func EventType(name string) string { return after(name, TypePrefix) }

func after(name, prefix string) string {
	if rest, ok := strings.CutPrefix(name, prefix); ok {
		return rest
	}
	return ""
}

// Of returns the name of the index that a filter selects, or "" for an ordinary filter. m may be nil.
func Of(m *pb.Filter) string {
	names := m.GetData()
	isStreamPrefix := m.GetContext() == pb.Filter_StreamId && m.GetType() == pb.Filter_Prefix
	if isStreamPrefix && len(names) == 1 && IsName(names[0]) {
		return names[0]
	}
	return ""
}

// IsUserDefined reports whether only the server knows which events an index has.
func IsUserDefined(name string) bool {
	return name != All && !strings.HasPrefix(name, CategoryPrefix) && !strings.HasPrefix(name, TypePrefix)
}

// MayHave reports whether an event belongs in an index. For a user-defined index it returns false only for events that
// no index contains.
func MayHave(name, stream, eventType string) bool {
	if IsLeftOut(stream, eventType) {
		return false
	}

	if category, ok := strings.CutPrefix(name, CategoryPrefix); ok {
		own, _, _ := strings.Cut(stream, "-")
		return own == category
	}
	if indexed, ok := strings.CutPrefix(name, TypePrefix); ok {
		return eventType == indexed
	}
	return true
}

// IsLeftOut reports whether an event is in no index. That includes links, whose type is $>.
func IsLeftOut(stream, eventType string) bool {
	return strings.HasPrefix(stream, "$") || strings.HasPrefix(eventType, "$")
}

// ProjectionOf returns the system projection that writes a stream, or "".
func ProjectionOf(stream string) string {
	for prefix, projection := range map[string]string{
		"$ce-":       "$by_category",
		"$category-": "$stream_by_category",
		"$et-":       "$by_event_type",
		"$bc-":       "$by_correlation_id",
		"$streams":   "$streams",
	} {
		if strings.HasPrefix(stream, prefix) {
			return projection
		}
	}
	return ""
}
