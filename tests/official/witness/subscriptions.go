package main

import (
	"strings"
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

var subscriptions = []scenario{
	{"subscribe-stream", func(s *record.Session) {
		for _, c := range []struct {
			start string
			old   int
		}{{"start{}", 3}, {"revision:0", 2}, {"revision:2", 0}, {"end{}", 0}, {"revision:4", 0}} {
			a := s.Name(strings.Trim(strings.ReplaceAll(c.start, ":", "-"), "{}"))
			fill(s, a, 3)
			sub := s.Open("streams.Read", from(a, c.start, live))
			sub.Wait(1 + c.old)
			fill(s, a, 2)
			if c.start != "revision:4" { // which has passed both
				sub.Wait(2)
			}
			fill(s, a, 2)
			sub.Wait(2)
			sub.End()
		}
	}},
	{"subscribe-missing", func(s *record.Session) {
		for _, start := range []string{"start{}", "end{}", "revision:0"} {
			a := s.Name(strings.Trim(strings.ReplaceAll(start, ":", "-"), "{}"))
			sub := s.Open("streams.Read", from(a, start, live))
			sub.Wait(1)
			fill(s, a, 2)
			sub.Wait(1)
			sub.End()
		}
	}},
	{"subscribe-ids", func(s *record.Session) {
		fill(s, s.Name("a"), 1)
		for _, options := range []string{" uuid_option{string{}}", " uuid_option{structured{}} control_option{compatibility:0}", ""} {
			sub := s.Open("streams.Read", from(s.Name("a"), "start{}", "subscription{} no_filter{}"+options))
			sub.Wait(2)
			sub.End()
		}
	}},
	{"subscribe-links", func(s *record.Session) {
		a, links := s.Name("a"), s.Name("links")
		fill(s, a, 2)
		s.Call("streams.Append", write(links, "any{}", link(0, a), link(9, a))...)
		for _, resolve := range []string{"", " resolve_links:true"} {
			sub := s.Open("streams.Read", from(links, "start{}", live+resolve))
			sub.Wait(3)
			s.Call("streams.Append", write(links, "any{}", link(1, a), link(8, a))...)
			sub.Wait(2)
			sub.End()
		}
	}},
	{"subscribe-gone", func(s *record.Session) {
		for _, method := range []string{"streams.Delete", "streams.Tombstone"} {
			for _, when := range []string{"while", "before"} {
				a := s.Name(when + "-" + strings.ToLower(method[8:]))
				fill(s, a, 2)
				if when == "before" {
					s.Call(method, target(a, "any{}"))
				}
				for _, start := range []string{"start{}", "end{}"} {
					sub := s.Open("streams.Read", from(a, start, live))
					sub.Wait(1)
					if when == "while" && start == "start{}" {
						s.Call(method, target(a, "any{}"))
						sub.Wait(0)
						s.Call("streams.Append", write(a, "any{}", events(1)...)...)
						sub.Wait(0)
					}
					sub.End()
				}
			}
		}
	}},
	{"subscribe-slowly", func(s *record.Session) {
		a := s.Name("a")
		sub := s.Note("not read while 300 events of 10 kB are written").Open("streams.Read", from(a, "start{}", live))
		s.Pause(time.Second)
		large := strings.Repeat("x", 10000)
		for range 30 {
			var ten []string
			for range 10 {
				ten = append(ten, event("large", large))
			}
			s.Call("streams.Append", write(a, "any{}", ten...)...)
		}
		sub.Wait(301)
		fill(s, a, 1)
		sub.Wait(1)
		sub.End()
	}},
	{"subscribe-deadline", func(s *record.Session) {
		fill(s, s.Name("a"), 1)
		s.Within(time.Second).Note("a deadline of a second").Call("streams.Read", from(s.Name("a"), "start{}", live))
	}},
}
