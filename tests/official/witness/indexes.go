package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// index reads a secondary index, which servers have from 25.1 on.
func index(names ...string) string {
	var prefixes strings.Builder
	for _, name := range names {
		_, _ = fmt.Fprintf(&prefixes, " prefix:%q", name)
	}
	return filtered("stream_identifier{" + prefixes.String() + "} max:32 checkpointIntervalMultiplier:1")
}

// The tag of a name ends with a hyphen, so all streams of a scenario are in one category.
func category(s *record.Session) string {
	name, _, _ := strings.Cut(s.Name(""), "-")
	return "$idx-ce-" + name
}

var indexes = []scenario{
	{"index-read", func(s *record.Session) {
		first := fill(s, s.Name("a"), 1)
		middle := fill(s, s.Name("b"), 3)
		s.Call("streams.Append", write(s.Name("a"), "any{}", event(s.Name("red"), "{}"), event(s.Name("green"), "{}"), event(s.Name("red"), "{}"))...)
		last := fill(s, s.Name("b"), 1)
		s.Pause(time.Second)
		own := index(category(s))
		for _, start := range []string{"start{}", first, middle, last, "end{}"} {
			for _, count := range []string{"count:2", "count:100"} {
				s.Call("streams.Read", fromAll(start, count+own))
				s.Call("streams.Read", fromAll(start, count+own+backwards))
			}
		}
		s.Call("streams.Read", fromAll("start{}", "count:0"+own))
		s.Call("streams.Read", fromAll("start{}", "count:100"+index("$idx-et-"+s.Name("red"))))
		s.Call("streams.Read", fromAll("end{}", "count:2"+index("$idx-all")+backwards))
		s.Note("prepare position 0").Call("streams.Read", fromAll(middle[:strings.Index(middle, " prepare")]+"}", "count:100"+own))
		for _, p := range []string{"1", "999999999999"} {
			at := fmt.Sprintf("position{commit_position:%s prepare_position:%[1]s}", p)
			s.Note("no such position").Call("streams.Read", fromAll(at, "count:1"+own))
			s.Note("no such position").Call("streams.Read", fromAll(at, "count:1"+own+backwards))
		}
		s.Note("no such category").Call("streams.Read", fromAll("start{}", "count:5"+index(category(s)+"none")))
		s.Note("no such index").Call("streams.Read", fromAll("start{}", "count:5"+index("$idx-other")))
		s.Note("two indexes").Call("streams.Read", fromAll("start{}", "count:5"+index(category(s), "$idx-et-"+s.Name("red"))))
		s.Note("an index and a prefix").Call("streams.Read", fromAll("start{}", "count:5"+index(category(s), s.Name("a"))))
		s.Note("as a stream").Call("streams.Read", from(category(s), "start{}", "count:5"+usual))
		s.Anonymous().Call("streams.Read", fromAll("start{}", "count:1"+own))
	}},
	{"index-removed", func(s *record.Session) {
		for _, name := range []string{"deleted", "tombstoned", "truncated", "protected", "kept"} {
			fill(s, s.Name(name), 2)
		}
		s.Call("streams.Append", write(s.Name("links"), "any{}", link(0, s.Name("kept")))...)
		s.Call("streams.Append", write(s.Name("kept"), "any{}", event("$typed", "{}"))...)
		s.Call("streams.Delete", target(s.Name("deleted"), "any{}"))
		s.Call("streams.Tombstone", target(s.Name("tombstoned"), "any{}"))
		describe(s, s.Name("truncated"), `{"$maxCount":1}`)
		describe(s, s.Name("protected"), `{"$acl":{"$r":"$admins"}}`)
		s.Pause(time.Second)
		s.Call("streams.Read", fromAll("start{}", "count:100"+index(category(s))))
		s.Call("streams.Read", fromAll("start{}", "count:100 resolve_links:true"+index(category(s))))
	}},
	{"index-subscribe", func(s *record.Session) {
		first := fill(s, s.Name("a"), 1)
		fill(s, s.Name("a"), 2)
		s.Pause(time.Second)
		for _, start := range []string{"start{}", first, "end{}"} {
			sub := s.Open("streams.Read", fromAll(start, "subscription{}"+index(category(s))))
			sub.Wait(1)
			sub.Wait(0)
			fill(s, s.Name("b"), 2)
			sub.Wait(2)
			sub.End()
		}
		sub := s.Note("no such index").Open("streams.Read", fromAll("start{}", "subscription{}"+index("$idx-other")))
		sub.Wait(1)
		sub.End()
		group := s.Name("g")
		s.Note("a group on an index").Call(create, groupOnAll(group, fmt.Sprintf("%s filter{stream_identifier{prefix:%q} max:32}", first, category(s)), settings))
		c := s.Open(consume, consumer("$all", group, 5))
		c.Wait(1)
		fill(s, s.Name("b"), 1)
		c.Wait(0)
		c.End()
		s.Call(remove, groupOf("$all", group))
	}},
	{"filter-dotnet", func(s *record.Session) {
		start := fill(s, s.Name("before"), 1)
		for _, kind := range []string{"Created", "created", "Geändert", "$system", "twice-twice", "line\n"} {
			s.Call("streams.Append", write(s.Name("a"), "any{}", event(kind, "{}"))...)
		}
		for _, pattern := range []string{`^(?!(\$.+|Created)$)`, `^\w+$`, `(?i)^created$`, `(?<=Ge)ä`, `^(\w+)-\1$`, `^line$`, `^\p{Lu}`, `^(?<name>C)`} {
			s.Own().Call("streams.Read", fromAll(start, "count:20"+filtered(fmt.Sprintf("event_type{regex:%q} max:32", pattern))))
		}
	}},
}
