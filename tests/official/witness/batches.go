package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// batch is a BatchAppend request. Only the last one of a batch is final, and only the first has options.
func batch(id uuid.UUID, options string, final bool, messages ...string) string {
	var request strings.Builder
	fmt.Fprintf(&request, "correlation_id{%s} is_final:%t", structured(id), final)
	if options != "" {
		request.WriteString(" options{" + options + "}")
	}
	for _, m := range messages {
		request.WriteString(" proposed_messages{" + m + "}")
	}
	return request.String()
}

func batchTo(stream, rest string) string {
	return fmt.Sprintf("stream_identifier{stream_name:%q} %s", stream, rest)
}

const soon = " deadline{seconds:10}"

// whole is a batch of one request. It expects what an Append may expect.
func whole(stream, expected string, messages ...string) string {
	expected = strings.Replace(expected, "revision:", "stream_position:", 1)
	return batch(uuid.New(), batchTo(stream, expected+soon), true, messages...)
}

var batches = []scenario{
	{"batch-expected-missing", func(s *record.Session) {
		b := s.Open("streams.BatchAppend")
		for i, expected := range expectations[:7] {
			b.Send(whole(s.Name(string(rune('a'+i))), expected, events(2)...))
			b.Wait(1)
		}
		b.End()
	}},
	{"batch-expected-existing", func(s *record.Session) {
		b := s.Open("streams.BatchAppend")
		for i, expected := range expectations[:7] {
			stream := s.Name(string(rune('a' + i)))
			b.Send(whole(stream, "no_stream{}", events(3)...))
			b.Wait(1)
			b.Send(whole(stream, expected, events(2)...))
			b.Wait(1)
		}
		b.End()
	}},
	{"batch-several", func(s *record.Session) {
		var all []string
		for range 5 {
			all = append(all, whole(s.Name("a"), "any{}", events(2)...))
		}
		s.Note("all at once, then half-closed").Call("streams.BatchAppend", all...)
		s.Call("streams.Read", from(s.Name("a"), "start{}", "count:20"+usual))
	}},
	{"batch-in-parts", func(s *record.Session) {
		e := events(6)
		b := s.Open("streams.BatchAppend")
		one, two := uuid.New(), uuid.New()
		b.Send(batch(one, batchTo(s.Name("a"), "no_stream{}"+soon), false, e[0]))
		b.Send(batch(two, batchTo(s.Name("b"), "no_stream{}"+soon), false, e[1]))
		b.Wait(0)
		b.Send(batch(one, "", false, e[2]))
		b.Send(batch(two, "", true, e[3]))
		b.Wait(1)
		b.Send(batch(one, "", true))
		b.Wait(1)
		b.Send(batch(one, "", true, e[4])) // of a batch that is over
		b.Wait(0)
		b.Send(batch(one, batchTo(s.Name("a"), "any{}"+soon), true, e[5])) // the id once more
		b.Wait(1)
		b.End()
		s.Call("streams.Read", from(s.Name("a"), "start{}", "count:20"+usual))
		s.Call("streams.Read", from(s.Name("b"), "start{}", "count:20"+usual))
	}},
	{"batch-again", func(s *record.Session) {
		a, e := s.Name("a"), events(4)
		b := s.Open("streams.BatchAppend")
		for _, request := range []string{
			whole(a, "no_stream{}", e[:3]...), whole(a, "no_stream{}", e[:3]...), whole(a, "any{}", e[:3]...),
			whole(a, "any{}", e[0]), whole(a, "revision:1", e[2]), whole(a, "any{}", e[2], e[3]),
		} {
			b.Send(request)
			b.Wait(1)
		}
		b.End()
	}},
	{"batch-deadlines", func(s *record.Session) {
		past := time.Now().Add(-time.Hour).Unix()
		future := time.Now().Add(time.Hour).Unix()
		b := s.Open("streams.BatchAppend")
		for _, deadline := range []string{
			"", "deadline{}", "deadline{seconds:-1}", "deadline{seconds:3600}",
			fmt.Sprintf("deadline_21_10_0{seconds:%d}", past), fmt.Sprintf("deadline_21_10_0{seconds:%d}", future),
		} {
			b.Send(batch(uuid.New(), batchTo(s.Name("a"), "any{} "+deadline), true, events(1)...))
			b.Wait(1)
		}
		late := uuid.New()
		b.Send(batch(late, batchTo(s.Name("b"), "any{} deadline{seconds:1}"), false, events(1)...))
		b.Wait(1)
		b.Send(batch(late, "", true, events(1)...))
		b.Wait(0)
		b.End()
		s.Call("streams.Read", from(s.Name("b"), "start{}", "count:20"+usual))
	}},
	{"batch-malformed", func(s *record.Session) {
		for _, c := range []struct{ note, request string }{
			{"empty request", ""},
			{"no correlation id", "is_final:true options{" + batchTo(s.Name("a"), "any{}"+soon) + "}"},
			{"no options", batch(uuid.New(), "", true, events(1)...)},
			{"no stream", batch(uuid.New(), "any{}"+soon, true, events(1)...)},
			{"empty stream", whole("", "any{}", events(1)...)},
			{"nothing expected", whole(s.Name("a"), "", events(1)...)},
			{"no events", whole(s.Name("a"), "any{}")},
			{"no type", whole(s.Name("a"), "any{}", "id{"+structured(uuid.New())+"}")},
			{"no id", whole(s.Name("a"), "any{}", `metadata{key:"type" value:"x"} metadata{key:"content-type" value:"application/json"}`)},
			{"correlation id as text", `correlation_id{string:"` + uuid.NewString() + `"} is_final:true options{` +
				batchTo(s.Name("a"), "any{}"+soon) + "} proposed_messages{" + events(1)[0] + "}"},
		} {
			b := s.Note("%s, then a good one", c.note).Open("streams.BatchAppend")
			b.Send(c.request)
			b.Wait(0)
			b.Send(whole(s.Name("b"), "any{}", events(1)...))
			b.Wait(1)
			b.End()
		}
		s.Note("no request").Call("streams.BatchAppend")
	}},
	{"batch-gone-streams", func(s *record.Session) {
		for i, expected := range expectations[:6] {
			deleted, tombstoned := s.Name(fmt.Sprint("deleted-", i)), s.Name(fmt.Sprint("tombstoned-", i))
			fill(s, deleted, 3)
			fill(s, tombstoned, 3)
			s.Call("streams.Delete", target(deleted, "any{}"))
			s.Call("streams.Tombstone", target(tombstoned, "any{}"))
			b := s.Open("streams.BatchAppend")
			b.Send(whole(deleted, expected, events(1)...))
			b.Wait(1)
			b.Send(whole(tombstoned, expected, events(1)...))
			b.Wait(1)
			b.End()
		}
	}},
	{"batch-as-others", func(s *record.Session) {
		system := "$" + s.Name("system")
		for _, who := range []*record.Session{s.Anonymous(), s.Note("wrong password").As("admin", "wrong"), s} {
			b := who.Open("streams.BatchAppend")
			b.Send(whole(s.Name("a"), "any{}", events(1)...))
			b.Wait(1)
			b.Send(whole(system, "any{}", events(1)...))
			b.Wait(1)
			b.End()
		}
	}},
}
