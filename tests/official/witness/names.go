package main

import "github.com/goeventstore/eventstore/tests/official/witness/record"

var names = []scenario{
	{"names-beyond-ascii", func(s *record.Session) {
		a, g := s.Name("müller"), s.Name("g")
		fill(s, a, 1)
		s.Call("streams.Read", from(a, "start{}", "count:1"+usual))
		s.Note("wrong version").Call("streams.Append", write(a, "no_stream{}", events(1)...)...)
		s.Note("wrong version").Call("streams.Delete", target(a, "revision:7"))
		s.Note("no such group").Call(consume, consumer(a, g, 5))
		s.Call(create, groupOn(a, g, "start{}", settings))
		s.Note("exists").Call(create, groupOn(a, g, "start{}", settings))
		s.Call(remove, groupOf(a, g))
		s.Note("no such group").Call(remove, groupOf(a, g))
		s.Call("streams.Tombstone", target(a, "any{}"))
		s.Call("streams.Read", from(a, "start{}", "count:1"+usual))
		fill(s, a, 1)
		s.Call("streams.Read", from(a, "start{}", "subscription{}"+usual))
	}},
}
