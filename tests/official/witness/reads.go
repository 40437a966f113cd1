package main

import (
	"fmt"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

const backwards = " read_direction:Backwards"

var reads = []scenario{
	{"read-stream", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 5)
		for _, direction := range []string{"", backwards} {
			for _, start := range []string{"start{}", "end{}", "revision:0", "revision:2", "revision:4", "revision:5", "revision:99", "revision:18446744073709551615"} {
				s.Call("streams.Read", from(a, start, "count:2"+direction+usual))
			}
			for _, count := range []string{"0", "1", "5", "6", "2147483648", "9223372036854775807", "18446744073709551615"} {
				start := map[string]string{"": "start{}", backwards: "end{}"}[direction]
				s.Call("streams.Read", from(a, start, "count:"+count+direction+usual))
			}
		}
	}},
	{"read-missing", func(s *record.Session) {
		for _, direction := range []string{"", backwards} {
			for _, start := range []string{"start{}", "end{}", "revision:3"} {
				s.Call("streams.Read", from(s.Name("a"), start, "count:2"+direction+usual))
			}
		}
		s.Call("streams.Read", from("$$"+s.Name("a"), "end{}", "count:1"+backwards+usual))
	}},
	{"read-compatibility", func(s *record.Session) {
		a, cut, empty := s.Name("a"), s.Name("cut"), s.Name("empty")
		fill(s, a, 5)
		fill(s, cut, 5)
		describe(s, cut, `{"$tb":3}`)
		fill(s, empty, 5)
		describe(s, empty, `{"$tb":5}`)
		for _, option := range []string{"", " control_option{}", " control_option{compatibility:1}", " control_option{compatibility:2}", " control_option{compatibility:99}"} {
			rest := " no_filter{} uuid_option{structured{}}" + option
			for _, stream := range []string{a, cut, empty, s.Name("missing")} {
				for _, start := range []string{"start{}", "revision:4", "revision:7"} {
					s.Call("streams.Read", from(stream, start, "count:2"+rest))
				}
				s.Call("streams.Read", from(stream, "end{}", "count:2"+backwards+rest))
				s.Call("streams.Read", from(stream, "revision:1", "count:2"+backwards+rest))
			}
		}
	}},
	{"read-ids", func(s *record.Session) {
		fill(s, s.Name("a"), 1)
		for _, option := range []string{"", " uuid_option{}", " uuid_option{structured{}}", " uuid_option{string{}}"} {
			s.Call("streams.Read", from(s.Name("a"), "start{}", "count:1 no_filter{}"+option))
		}
	}},
	{"read-malformed", func(s *record.Session) {
		a := s.Name("a")
		last := fill(s, a, 1)
		prefix := fmt.Sprintf("stream_identifier{prefix:%q} count{} checkpointIntervalMultiplier:1", a)
		for _, request := range []string{
			"", "options{}", "options{count:1" + usual + "}",
			from(a, "start{}", usual), from(a, "", "count:1"+usual), from("", "start{}", "count:1"+usual),
			from(a, "start{}", "count:1 uuid_option{structured{}}"),
			from(a, "start{}", "count:1"+filtered(prefix)),
			from(a, "start{}", live+backwards),
			fromAll("", "count:1"+usual), fromAll(last, live+backwards),
			"options{stream{start{}} count:1" + usual + "}",
		} {
			s.Own().Call("streams.Read", request)
		}
	}},
	{"read-links", func(s *record.Session) {
		a, links := s.Name("a"), s.Name("links")
		fill(s, a, 3)
		for _, gone := range []string{"deleted", "tombstoned"} {
			fill(s, s.Name(gone), 1)
		}
		s.Call("streams.Delete", target(s.Name("deleted"), "any{}"))
		s.Call("streams.Tombstone", target(s.Name("tombstoned"), "any{}"))
		s.Call("streams.Append", write(links, "any{}",
			link(0, a), link(2, a), link(9, a), link(0, s.Name("missing")),
			link(0, s.Name("deleted")), link(0, s.Name("tombstoned")), event("between", "{}"),
			event("$>", "no link"), link(0, links))...)
		for _, resolve := range []string{"", " resolve_links:true"} {
			s.Call("streams.Read", from(links, "start{}", "count:20"+resolve+usual))
			s.Call("streams.Read", from(links, "end{}", "count:20"+backwards+resolve+usual))
		}
	}},
	{"read-headers", func(s *record.Session) {
		fill(s, s.Name("a"), 1)
		for _, leader := range []string{"true", "false"} {
			s.Note("requires-leader: %s", leader).Header("requires-leader", leader).
				Call("streams.Read", from(s.Name("a"), "start{}", "count:1"+usual))
		}
	}},
}
