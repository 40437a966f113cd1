package main

import (
	"fmt"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// readGone reads a stream that is no more, and its metadata.
func readGone(s *record.Session, stream string) {
	s.Call("streams.Read", from(stream, "start{}", "count:5"+usual))
	s.Call("streams.Read", from(stream, "end{}", "count:5"+backwards+usual))
	s.Call("streams.Read", from("$$"+stream, "end{}", "count:1"+backwards+usual))
}

func deleting(method string) func(*record.Session) {
	return func(s *record.Session) {
		for i, expected := range expectations {
			missing, existing := s.Name(fmt.Sprint("missing-", i)), s.Name(fmt.Sprint("existing-", i))
			s.Call(method, target(missing, expected))
			fill(s, existing, 3)
			s.Call(method, target(existing, expected))
			readGone(s, existing)
		}
		readGone(s, s.Name("missing-0"))
		s.Note("twice").Call(method, target(s.Name("existing-0"), "any{}"))
		s.Note("twice").Call(method, target(s.Name("existing-0"), "no_stream{}"))
		s.Note("no stream").Call(method, "options{any{}}")
		s.Note("no options").Call(method, "")
	}
}

func appendTo(method string) func(*record.Session) {
	return func(s *record.Session) {
		for i, expected := range expectations {
			stream := s.Name(fmt.Sprint(i))
			fill(s, stream, 3)
			s.Call(method, target(stream, "any{}"))
			s.Call("streams.Append", write(stream, expected, events(2)...)...)
			s.Call("streams.Read", from(stream, "start{}", "count:5"+usual))
		}
	}
}

var deletions = []scenario{
	{"delete", deleting("streams.Delete")},
	{"tombstone", deleting("streams.Tombstone")},
	{"delete-then-append", appendTo("streams.Delete")},
	{"tombstone-then-append", appendTo("streams.Tombstone")},
	{"delete-then-tombstone", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 3)
		s.Call("streams.Delete", target(a, "revision:2"))
		s.Call("streams.Tombstone", target(a, "revision:2"))
		s.Call("streams.Delete", target(a, "any{}"))
		readGone(s, a)
		s.Note("metadata").Call("streams.Append", write("$$"+a, "any{}", event("$metadata", "{}"))...)
	}},
	{"delete-system-streams", func(s *record.Session) {
		for _, stream := range []string{"$" + s.Name("system"), "$$" + s.Name("described")} {
			fill(s, stream, 1)
			s.Call("streams.Delete", target(stream, "any{}"))
			s.Call("streams.Tombstone", target(stream, "any{}"))
			s.Call("streams.Read", from(stream, "start{}", "count:5"+usual))
		}
		for _, method := range []string{"streams.Delete", "streams.Tombstone"} {
			s.Note("stays as it is").Call(method, target("$all", "revision:99"))
		}
	}},
}
