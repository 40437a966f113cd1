package main

import (
	"strings"
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// sized is an event of n bytes of data. Its type is "x", which a server may count in, twice.
func sized(n int) string { return event("x", strings.Repeat("x", n)) }

const mega = 1 << 20 // the default limit of one append

var limits = []scenario{
	{"limit-append", func(s *record.Session) {
		for _, sizes := range [][]int{
			{mega - 10000},
			{mega - 2},
			{mega - 1},
			{mega},
			{mega + 1},
			{mega / 2, mega / 2},
			{mega / 2, mega/2 - 4},
			{mega/2 - 2, mega/2 - 2},
		} {
			var list []string
			for _, n := range sizes {
				list = append(list, sized(n))
			}
			s.Note("data of %d bytes", sizes).Call("streams.Append", write(s.Name("a"), "any{}", list...)...)
			b := s.Note("data of %d bytes", sizes).Open("streams.BatchAppend", whole(s.Name("b"), "any{}", list...))
			b.Wait(1)
			b.End()
		}
		s.Note("more than a server takes in one message").Call("streams.Append", write(s.Name("a"), "any{}", sized(17*mega))...)
		s.Call("streams.Read", from(s.Name("a"), "start{}", "count:20"+usual))
		s.Call("streams.Read", from(s.Name("b"), "start{}", "count:20"+usual))
	}},
	{"limit-page", func(s *record.Session) {
		a := s.Name("a")
		for range 4 {
			fill(s, a, 300)
		}
		for _, count := range []string{"100", "1000", "1200", "18446744073709551615"} {
			s.Call("streams.Read", from(a, "start{}", "count:"+count+usual))
			s.Call("streams.Read", from(a, "end{}", "count:"+count+backwards+usual))
		}
	}},
	{"limit-cancel", func(s *record.Session) {
		a := s.Name("a")
		for range 8 {
			s.Call("streams.Append", write(a, "any{}", sized(mega-10000))...)
		}
		read := s.Note("8 MB, not read to the end").Open("streams.Read", from(a, "start{}", "count:8"+usual))
		s.Pause(time.Second)
		read.End()
		s.Note("after a cancelled call").Call("streams.Read", from(a, "start{}", "count:1"+usual))

		cut := s.Note("cancelled before half-closing").Open("streams.Append", write(s.Name("b"), "any{}", events(2)...)...)
		s.Pause(time.Second)
		cut.End()
		s.Call("streams.Read", from(s.Name("b"), "start{}", "count:5"+usual))
	}},
}
