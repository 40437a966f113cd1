package followers

import (
	"strings"

	"github.com/goeventstore/eventstore"
)

// Source is the stream that is followed.
type Source struct {
	Name        string
	Stream      string
	Where       eventstore.Filter
	streams     []string                            // the streams to which events are written
	wants       func(stream, eventType string) bool // selects the expected events without using Where
	projections bool
}

// The names of the streams and the types of the events. One stream does not belong to the category.
const (
	category      = "account"
	accountStream = "account-0"
	otherStream   = "other-0"

	typeKept    = "kept"
	typeDropped = "dropped"
)

var allStreams = []string{accountStream, "account-1", "account-2", otherStream}

// The sources.
var (
	// AStream is a stream with event numbers.
	AStream = Source{
		Name: "a stream", Stream: accountStream, streams: []string{accountStream},
		wants: func(stream, _ string) bool { return stream == accountStream },
	}
	// ACategory is a stream of links, which the projections of the server write.
	ACategory = Source{Name: "a category", Stream: "$ce-" + category, streams: allStreams, wants: ofCategory, projections: true}
	// Everything is $all, with positions.
	Everything = Source{Name: "everything", Stream: eventstore.AllStreams, streams: allStreams, wants: func(string, string) bool { return true }}
	// SomeStreams has the events in $all that belong to some streams.
	SomeStreams = Source{
		Name: "some streams", Stream: eventstore.AllStreams, streams: allStreams, wants: ofCategory,
		Where: eventstore.StreamPrefix(category + "-"),
	}
	// SomeTypes has the events in $all that have one of two types.
	SomeTypes = Source{
		Name: "some types", Stream: eventstore.AllStreams, streams: allStreams,
		wants: func(_, eventType string) bool { return eventType == typeKept },
		Where: eventstore.EventTypeRegexp("^ke.t$"),
	}
	// SomeOfAStream has the events of a stream that have one of two types. The client filters them.
	SomeOfAStream = Source{
		Name: "some types of a stream", Stream: accountStream, streams: []string{accountStream},
		wants: func(stream, eventType string) bool { return stream == accountStream && eventType == typeKept },
		Where: eventstore.EventTypePrefix(typeKept),
	}
)

func ofCategory(stream, _ string) bool { return strings.HasPrefix(stream, category+"-") }

// ours reports whether the plan has written the event, or the target of the link.
func ours(e eventstore.ResolvedEvent) bool {
	return e.Event != nil && (e.Event.Type == typeKept || e.Event.Type == typeDropped)
}
