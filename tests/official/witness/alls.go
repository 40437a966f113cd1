package main

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// alls are about $all. What others write there at the same time would get in their way.
var alls = []scenario{
	{"read-all", func(s *record.Session) {
		first := fill(s, s.Name("a"), 1)
		fill(s, s.Name("b"), 2)
		s.Call("streams.Append", write(s.Name("links"), "any{}", link(0, s.Name("a")))...)
		last := fill(s, s.Name("a"), 1)
		own := s.Own()
		own.Call("streams.Read", fromAll(first, "count:1000"+usual))
		own.Call("streams.Read", fromAll(first, "count:1000 resolve_links:true"+usual))
		own.Call("streams.Read", fromAll(last, "count:1"+usual))
		own.Call("streams.Read", fromAll(last, "count:3"+backwards+usual))
		own.Call("streams.Read", fromAll("end{}", "count:1000"+usual))
		own.Call("streams.Read", fromAll("end{}", "count:50"+backwards+usual))
		own.Call("streams.Read", fromAll("start{}", "count:10"+backwards+usual))
		own.Call("streams.Read", fromAll("start{}", "count:0"+usual))
		own.Call("streams.Read", fromAll("position{}", "count:0"+usual))
		for _, p := range []string{"1", "999999999999", "9223372036854775807", "18446744073709551615"} {
			at := fmt.Sprintf("position{commit_position:%s prepare_position:%s}", p, p)
			own.Note("no such position").Call("streams.Read", fromAll(at, "count:1"+usual))
			own.Note("no such position").Call("streams.Read", fromAll(at, "count:1"+backwards+usual))
		}
		own.Note("commit before prepare").Call("streams.Read", fromAll("position{commit_position:5 prepare_position:10}", "count:1"+usual))
	}},
	{"read-filtered", func(s *record.Session) {
		start := fill(s, s.Name("before"), 1)
		for _, stream := range []string{"apple", "apricot", "pear"} {
			s.Call("streams.Append", write(s.Name(stream), "any{}",
				event(s.Name("red"), "{}"), event(s.Name("green"), "{}"), event(s.Name("grey"), "{}"))...)
		}
		tag := s.Name("")
		for _, filter := range []string{
			`stream_identifier{prefix:"TAGap"} count{}`,
			`stream_identifier{prefix:"TAGapple" prefix:"TAGpear"} max:32`,
			`stream_identifier{regex:"^TAG.*pp.*$"} max:32`,
			`event_type{prefix:"TAGgr"} max:32`,
			`event_type{prefix:"TAGred" prefix:"TAGgrey"} max:1`,
			`event_type{regex:"^TAGgre[ey]"} max:32`,
			`event_type{regex:"^TAGgre[ey]" prefix:"TAGred"} max:32`,
			`stream_identifier{prefix:"TAGnone"} max:32`,
			`stream_identifier{regex:"("} max:32`,
			`stream_identifier{} max:32`, `stream_identifier{prefix:""} max:32`, `max:32`,
			`stream_identifier{prefix:"TAGap"}`, `stream_identifier{prefix:"TAGap"} max:0`,
		} {
			filter = strings.ReplaceAll(filter, "TAG", tag)
			for _, multiplier := range []string{"", " checkpointIntervalMultiplier:1"} {
				rest := "count:4" + filtered(filter+multiplier)
				s.Own().Call("streams.Read", fromAll(start, rest))
				s.Own().Call("streams.Read", fromAll("end{}", rest+backwards))
			}
		}
	}},
	{"subscribe-all", func(s *record.Session) {
		start := fill(s, s.Name("a"), 1)
		fill(s, s.Name("a"), 2)
		for _, c := range []struct {
			start string
			old   int
		}{{start, 2}, {"end{}", 0}} {
			sub := s.Own().Open("streams.Read", fromAll(c.start, live))
			sub.Wait(1 + c.old)
			fill(s, s.Name("b"), 2)
			sub.Wait(2)
			sub.End()
		}
		sub := s.Own().Note("from a position that does not exist").Open("streams.Read",
			fromAll("position{commit_position:999999999999 prepare_position:999999999999}", live))
		sub.Wait(1)
		fill(s, s.Name("b"), 1)
		sub.Wait(0)
		sub.End()
	}},
	{"subscribe-filtered", func(s *record.Session) {
		start := fill(s, s.Name("before"), 1)
		fill(s, s.Name("apple"), 2)
		fill(s, s.Name("pear"), 40)
		for i, filter := range []string{
			"stream_identifier{prefix:%q} max:5 checkpointIntervalMultiplier:2",
			"stream_identifier{regex:%q} count{} checkpointIntervalMultiplier:1",
			"stream_identifier{prefix:%q} max:5",
		} {
			sub := s.Open("streams.Read", fromAll(start, "subscription{}"+filtered(fmt.Sprintf(filter, s.Name("apple")))))
			if got := sub.Wait(3 + i); len(got) > 0 {
				fill(s, s.Name("pear"), 40)
				sub.Wait(0)
				fill(s, s.Name("apple"), 1)
				sub.Wait(1)
			}
			sub.End()
		}
	}},
	{"persistent-manage-all", func(s *record.Session) {
		start := fill(s, s.Name("a"), 1)
		g := s.Name("g")
		s.Note("no such group").Call(update, groupOnAll(g, "start{}", updating(settings)))
		s.Note("no such group").Call(remove, groupOf("$all", g))
		s.Call(create, groupOnAll(g, start+" no_filter{}", settings))
		s.Note("exists").Call(create, groupOnAll(g, start+" no_filter{}", settings))
		s.Call(update, groupOnAll(g, "end{}", updating(settings)))
		for i, filter := range []string{
			`stream_identifier{prefix:"x"} max:32 checkpointIntervalMultiplier:4`, `stream_identifier{regex:"^x"} count{}`,
			`event_type{prefix:"x" prefix:"y"} max:32`, `event_type{regex:"("} max:32`, `event_type{} max:32`, `max:32`, ``,
		} {
			s.Call(create, groupOnAll(s.Name(fmt.Sprint("filtered-", i)), "end{} filter{"+filter+"}", settings))
		}
		s.Note("no such position").Call(create, groupOnAll(s.Name("beyond"), "position{commit_position:999999999999 prepare_position:999999999999} no_filter{}", settings))
		s.Note("no start").Call(create, groupOnAll(s.Name("nowhere"), "no_filter{}", settings))
		s.Own().Call(list, "options{list_for_stream{all{}}}")
		s.Call(remove, groupOf("$all", g))
		s.Call(getInfo, groupOf("$all", g))
		for i := range 7 { // they would slow the server down
			s.Call(remove, groupOf("$all", s.Name(fmt.Sprint("filtered-", i))))
		}
		s.Call(remove, groupOf("$all", s.Name("beyond")))
	}},
	{"consume-all", func(s *record.Session) {
		start := fill(s, s.Name("before"), 1)
		fill(s, s.Name("apple"), 2)
		fill(s, s.Name("pear"), 2)
		g := s.Name("g")
		filter := fmt.Sprintf(" filter{stream_identifier{prefix:%q} max:32 checkpointIntervalMultiplier:1}", s.Name("apple"))
		s.Call(create, groupOnAll(g, start+filter, settings))
		c := s.Open(consume, consumer("$all", g, 5))
		c.Send(ack(c.Wait(3)))
		fill(s, s.Name("pear"), 1)
		fill(s, s.Name("apple"), 1)
		c.Send(nack("Park", c.Wait(1)))
		c.Wait(0)
		c.End()
		s.Call("streams.Read", from(parked("$all", g), "start{}", "count:5 resolve_links:true"+usual))
		s.Call(getInfo, groupOf("$all", g))
		s.Call(remove, groupOf("$all", g))
	}},
}
