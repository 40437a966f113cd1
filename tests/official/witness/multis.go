package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/tests/official/witness/record"

	// The service, and the details of its errors.
	_ "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v2/errors"
	_ "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v2/streams/errors"
	_ "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v2/streams/streams"
	_ "google.golang.org/genproto/googleapis/rpc/errdetails"
)

// The second version of the streams service appends to several streams at once.
// Servers that lack a method answer Unimplemented, and the scenarios go on.
const (
	appendSession = "v2.AppendSession"
	appendRecords = "v2.AppendRecords"
)

// States of a stream other than the number of its last event.
const (
	noStream   = -1
	anyState   = -2
	exists     = -4
	deleted    = -5
	tombstoned = -6
)

// states are expectations of a stream that holds, or held, the events 0 to 2.
var states = []int{anyState, noStream, exists, 2, 0, 9, deleted, tombstoned}

// entry is the inside of a new record.
func entry(format, kind, data string) string {
	return fmt.Sprintf("record_id:%q schema{format:SCHEMA_FORMAT_%s name:%q} data:%q", uuid.NewString(), format, kind, data)
}

// entries are n new records with the numbers from 0 on as data.
func entries(n int) []string {
	var list []string
	for i := range n {
		list = append(list, entry("JSON", "counted", fmt.Sprintf(`{"n":%d}`, i)))
	}
	return list
}

// A part is what an append asks of one stream.
type part struct {
	stream  string
	state   int
	entries []string
}

func to(stream string, state int, entries ...string) part { return part{stream, state, entries} }

// A way is one of the two methods.
type way func(*record.Session, ...part)

// bySession sends a request for each part.
func bySession(s *record.Session, parts ...part) {
	var requests []string
	for _, p := range parts {
		var request strings.Builder
		fmt.Fprintf(&request, "stream:%q expected_revision:%d", p.stream, p.state)
		for _, e := range p.entries {
			request.WriteString(" records{" + e + "}")
		}
		requests = append(requests, request.String())
	}
	s.Call(appendSession, requests...)
}

// byRecords sends one request, with a check for each part that expects something.
func byRecords(s *record.Session, parts ...part) {
	var request strings.Builder
	for _, p := range parts {
		if p.state != anyState {
			request.WriteString(check(p.stream, p.state))
		}
		for _, e := range p.entries {
			fmt.Fprintf(&request, " records{%s stream:%q}", e, p.stream)
		}
	}
	s.Call(appendRecords, request.String())
}

func check(stream string, state int) string {
	return fmt.Sprintf(" checks{stream_state{stream:%q expected_state:%d}}", stream, state)
}

// bothWays makes a scenario for each method.
func bothWays(name string, run func(*record.Session, way)) []scenario {
	return []scenario{
		{"v2-session-" + name, func(s *record.Session) { run(s, bySession) }},
		{"v2-records-" + name, func(s *record.Session) { run(s, byRecords) }},
	}
}

// show reads streams with the first version of the service.
func show(s *record.Session, streams ...string) {
	for _, stream := range streams {
		s.Call("streams.Read", from(stream, "start{}", "count:40"+usual))
	}
}

// conditions are what a stream may have been through.
var conditions = []string{"missing", "existing", "deleted", "tombstoned"}

// prepared is a new stream in one of the conditions.
func prepared(s *record.Session, condition string, n int) string {
	stream := s.Name(fmt.Sprint(condition, "-", n))
	if condition != "missing" {
		fill(s, stream, 3)
	}
	switch condition {
	case "deleted":
		s.Call("streams.Delete", target(stream, "any{}"))
	case "tombstoned":
		s.Call("streams.Tombstone", target(stream, "any{}"))
	}
	return stream
}

var multis = slices.Concat(
	bothWays("expected", func(s *record.Session, put way) {
		for _, condition := range conditions {
			for i, state := range states {
				stream := prepared(s, condition, i)
				put(s, to(s.Name("other"), anyState, entries(1)...), to(stream, state, entries(1)...))
				if condition == "deleted" {
					s.Pause(200 * time.Millisecond) // the server restores the stream after its answer
					show(s, stream)
				}
			}
		}
	}),
	bothWays("conflicts", func(s *record.Session, put way) {
		a, b, c := prepared(s, "existing", 0), prepared(s, "existing", 1), s.Name("c")
		gone := prepared(s, "tombstoned", 0)
		one := func(stream string, state int) part { return to(stream, state, entries(1)...) }
		put(s.Note("in the first"), one(a, 1), one(b, 2), one(c, noStream))
		put(s.Note("in the last"), one(a, 2), one(b, 2), one(c, 0))
		put(s.Note("in all"), one(a, 9), one(b, noStream), one(c, exists))
		put(s.Note("after a stream without expectation"), one(a, anyState), one(b, 1))
		put(s.Note("before a tombstone"), one(a, 1), one(gone, anyState))
		put(s.Note("after a tombstone"), one(gone, anyState), one(a, 1))
		show(s, a, b, c)
	}),
	bothWays("twice", func(s *record.Session, put way) {
		a, b, c := s.Name("a"), s.Name("b"), s.Name("c")
		put(s.Note("one stream twice"), to(a, anyState, entries(1)...), to(b, anyState, entries(1)...), to(a, anyState, entries(1)...))
		put(s.Note("with expectations"), to(c, noStream, entries(1)...), to(c, 0, entries(1)...))
		lower, upper := s.Name("case"), s.Name("CASE")
		put(s.Note("names that differ in case"), to(lower, anyState, entries(1)...), to(upper, anyState, entries(1)...))
		show(s, a, c, lower, upper)
	}),
	bothWays("again", func(s *record.Session, put way) {
		for i, state := range []int{2, anyState, exists, noStream} {
			condition := "existing"
			if state == noStream {
				condition = "missing"
			}
			for j, note := range []string{
				"the same", "the streams in another order", "only one stream", "the first of each", "the last of each",
				"old in one stream, new in the other", "new in one stream, old in the other",
				"old and new in one stream", "new and old in one stream", "with a further stream",
			} {
				n := 100*i + 10*j
				a, b, e, f := prepared(s, condition, n), prepared(s, condition, n+1), entries(3), entries(3)
				pa, pb := to(a, state, e[:2]...), to(b, state, f[:2]...)
				put(s.Note("first"), pa, pb)
				put(s.Note("%s", note), [][]part{
					{pa, pb},
					{pb, pa},
					{pb},
					{to(a, state, e[0]), to(b, state, f[0])},
					{to(a, state, e[1]), to(b, state, f[1])},
					{pa, to(b, state, f[2])},
					{to(a, state, e[2]), pb},
					{to(a, state, e...), pb},
					{to(a, state, e[2], e[0]), pb},
					{pa, pb, to(s.Name(fmt.Sprint("new-", n)), noStream, f[2])},
				}[j]...)
				for _, stream := range []string{a, b} {
					s.Call("streams.Read", from(stream, "end{}", "count:1"+backwards+usual))
				}
			}
		}
		a, b, e := s.Name("a"), s.Name("b"), entries(2)
		put(s.Note("one id in two streams"), to(a, anyState, e[0]), to(b, anyState, e[0]))
		put(s.Note("the same"), to(a, anyState, e[0]), to(b, anyState, e[0]))
		put(s.Note("one id twice in a stream"), to(a, anyState, e[1], e[1]))
		show(s, a, b)
	}),
	bothWays("malformed", func(s *record.Session, put way) {
		a := s.Name("a")
		put(s.Note("nothing"))
		put(s.Note("no records"), to(a, noStream))
		put(s.Note("no records for one stream"), to(a, anyState, entries(1)...), to(s.Name("b"), noStream))
		put(s.Note("unknown state"), to(a, -3, entries(1)...))
		for _, stream := range []string{"", " ", "$$", "$all"} {
			put(s.Note("stays empty"), to(stream, 99, entries(1)...))
		}
		const schema = ` schema{format:SCHEMA_FORMAT_JSON name:"x"} data:"{}"`
		for _, c := range []struct{ note, entry string }{
			{"no id", schema},
			{"no id, again", schema},
			{"empty id", `record_id:""` + schema},
			{"id of zeros", fmt.Sprintf("record_id:%q", uuid.Nil) + schema},
			{"id that is none", `record_id:"none"` + schema},
			{"no schema", `data:"{}"`},
			{"no format", entry("UNSPECIFIED", "x", "{}")},
			{"unknown format", `schema{format:9 name:"x"}`},
		} {
			put(s.Note("%s", c.note), to(a, anyState, c.entry))
		}
		for _, kind := range []string{"", "with space", "a/b", "a+b", "a@b", "$>", "$x", "Aä_1.b:c-d"} {
			put(s.Note("type"), to(a, anyState, entry("JSON", kind, "{}")))
		}
		show(s, a)
	}),
	bothWays("content", func(s *record.Session, put way) {
		n := 0
		one := func(note, entry string) {
			n++
			stream := s.Name(fmt.Sprint(n))
			put(s.Note("%s", note), to(stream, noStream, entry))
			show(s, stream)
		}
		property := func(key, value string) string { return fmt.Sprintf(" properties{key:%q value{%s}}", key, value) }
		one("JSON", entry("JSON", "x", `{"a": 1}`))
		one("JSON that is none", entry("JSON", "x", "{"))
		one("no data", entry("JSON", "x", ""))
		for _, format := range []string{"BYTES", "PROTOBUF", "AVRO"} {
			one("binary", entry(format, "x", "\x00\xff"))
		}
		one("id of a schema", fmt.Sprintf(`schema{format:SCHEMA_FORMAT_JSON name:"x" id:%q} data:"{}"`, uuid.NewString()))
		for _, value := range []string{
			`string_value:"ä<\"\x00"`, "number_value:1", "number_value:1.5", "number_value:9007199254740993", "bool_value:true",
			"null_value:NULL_VALUE", `list_value{values{number_value:1} values{string_value:"b"}}`,
			`struct_value{fields{key:"inner" value{bool_value:false}}}`,
		} {
			one("property", entry("JSON", "x", "{}")+property("key", value))
		}
		one("property of binary data", entry("BYTES", "x", "\x00\xff")+property("$correlationId", `string_value:"c"`))
		one("empty key", entry("JSON", "x", "{}")+property("", `string_value:"c"`))
		for _, format := range []string{"JSON", "BYTES"} {
			for _, key := range []string{"$schema.name", "$schema.format"} {
				one("a key of the server", entry(format, "x", "{}")+property(key, `string_value:"own"`))
			}
		}
		a := s.Name("a")
		put(s.Note("a stream and its metadata"), to(a, noStream, entries(3)...), to("$$"+a, noStream, entry("JSON", "$metadata", `{"$maxCount":1}`)))
		show(s, a, "$$"+a)
	}),
	bothWays("as-others", func(s *record.Session, put way) {
		ann, a, closed := user(s, "ann"), s.Name("a"), s.Name("closed")
		describe(s, closed, `{"$acl":{"$r":"$all","$w":"$admins"}}`)
		put(ann, to(a, anyState, entries(1)...), to(s.Name("b"), anyState, entries(1)...))
		put(ann.Note("one is closed"), to(a, anyState, entries(1)...), to(closed, anyState, entries(1)...))
		put(ann.Note("one is of the system"), to(a, anyState, entries(1)...), to("$"+s.Name("system"), anyState, entries(1)...))
		for _, who := range others(s)[1:] {
			put(who, to(a, anyState, entries(1)...))
		}
		show(s, a, closed)
	}),
	[]scenario{
		{"v2-session-requests", func(s *record.Session) {
			a, b := s.Name("a"), s.Name("b")
			s.Note("empty request").Call(appendSession, "")
			for range 2 {
				s.Note("nothing expected").Call(appendSession, fmt.Sprintf("stream:%q records{%s}", a, entries(1)[0]))
			}
			s.Note("the record names another stream").Call(appendSession, fmt.Sprintf("stream:%q records{%s stream:%q}", a, entries(1)[0], b))
			cut := s.Note("cancelled before half-closing").Open(appendSession, fmt.Sprintf("stream:%q records{%s}", b, entries(1)[0]))
			cut.Wait(0)
			cut.End()
			show(s, a, b)
		}},
		{"v2-records-checks", func(s *record.Session) {
			a := s.Name("a")
			for _, condition := range conditions {
				stream := prepared(s, condition, 0)
				for _, state := range states {
					s.Call(appendRecords, fmt.Sprintf("records{%s stream:%q}", entries(1)[0], a)+check(stream, state))
				}
				show(s, stream)
			}
			s.Note("empty check").Call(appendRecords, fmt.Sprintf("records{%s stream:%q} checks{}", entries(1)[0], a))
			s.Note("no stream").Call(appendRecords, "records{"+entries(1)[0]+"}")

			for i, state := range []int{noStream, anyState} {
				checked, written := prepared(s, "existing", i+1), to(s.Name(fmt.Sprint("written-", i)), state, entries(2)...)
				byRecords(s.Note("first"), to(checked, 2), written)
				byRecords(s.Note("the same"), to(checked, 2), written)
				fill(s, checked, 1)
				byRecords(s.Note("the same, and the check holds no longer"), to(checked, 2), written)
				show(s, written.stream)
			}

			ann, readable, hidden := user(s, "ann"), s.Name("readable"), s.Name("hidden")
			describe(s, readable, `{"$acl":{"$r":"$all","$w":"$admins"}}`)
			describe(s, hidden, `{"$acl":{"$r":"$admins","$w":"$all"}}`)
			byRecords(ann, to(a, anyState, entries(1)...), to(readable, noStream))
			byRecords(ann, to(a, anyState, entries(1)...), to(hidden, noStream))
		}},
	},
)

// multisAlone are about $all and about large records.
var multisAlone = slices.Concat(
	bothWays("order", func(s *record.Session, put way) {
		a, b, c := s.Name("a"), s.Name("b"), s.Name("c")
		start := fill(s, a, 1)
		sub := s.Own().Open("streams.Read", fromAll(start, live))
		sub.Wait(1)
		put(s, to(c, noStream, entries(2)...), to(a, 0, entries(2)...), to(b, anyState, entries(1)...))
		sub.Wait(5)
		sub.End()
		put(s.Note("interlaced"), to(b, anyState, entries(1)...), to(a, anyState, entries(1)...), to(b, anyState, entries(1)...))
		s.Own().Call("streams.Read", fromAll(start, "count:1000"+usual))
		show(s, a)
	}),
	bothWays("limits", func(s *record.Session, put way) {
		large := func(stream string, n int) part {
			return to(s.Name(stream), anyState, entry("JSON", "x", strings.Repeat("x", n)))
		}
		withLongTimeout := s.Within(20 * time.Second)
		for _, n := range []int{mega - 1, mega, 16*mega - 10000, 16 * mega, 17 * mega} {
			put(withLongTimeout.Note("data of %d bytes", n), large("a", n))
		}
		for _, n := range []int{mega/2 - 1, mega / 2, 9 * mega} {
			put(withLongTimeout.Note("twice %d bytes", n), large("b", n), large("c", n))
		}
	}),
)
