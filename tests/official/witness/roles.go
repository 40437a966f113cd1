package main

import (
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// roles are for a follower of a cluster. A leader accepts all of it.
var roles = []scenario{
	{"leader-headers", func(s *record.Session) {
		for _, header := range []string{"none", "false", "true"} {
			who := s
			if header != "none" {
				who = s.Note("requires-leader: %s", header).Header("requires-leader", header)
			}
			a, g := s.Name("a-"+header), s.Name("g")
			fill(s, a, 1)
			who.Call("streams.Append", write(a, "any{}", events(1)...)...)
			who.Note("wrong revision").Call("streams.Append", write(a, "revision:9", events(1)...)...)
			b := who.Open("streams.BatchAppend")
			b.Wait(0)
			for _, expected := range []string{"any{}", "revision:9"} {
				b.Send(whole(a, expected, events(1)...))
				b.Wait(1)
			}
			b.End()
			bySession(who, to(a, anyState, entries(1)...))
			byRecords(who, to(a, anyState, entries(1)...))
			s.Pause(500 * time.Millisecond) // for the replication

			who.Call("streams.Read", from(a, "start{}", "count:10"+usual))
			who.Own().Call("streams.Read", fromAll("start{}", "count:1"+usual))
			for _, request := range []string{from(a, "revision:0", live), from(a, "end{}", live), fromAll("end{}", live)} {
				sub := who.Own().Open("streams.Read", request)
				sub.Wait(1)
				sub.End()
			}

			who.Call(create, groupOn(a, g, "end{}", settings))
			c := who.Open(consume, consumer(a, g, 10))
			c.Wait(1)
			c.End()
			who.Call(getInfo, groupOf(a, g))
			who.Call(update, groupOn(a, g, "end{}", updating(settings)))
			who.Call(remove, groupOf(a, g))

			who.Call("streams.Delete", target(a, "any{}"))
			who.Call("streams.Tombstone", target(a, "any{}"))
		}
	}},
}
