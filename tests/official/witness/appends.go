package main

import (
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// expectations of a stream that holds the events 0 to 2.
var expectations = []string{
	"any{}", "no_stream{}", "stream_exists{}", "revision:2", "revision:0", "revision:9",
	"revision:18446744073709551615", "",
}

var appends = []scenario{
	{"append-expected-missing", func(s *record.Session) {
		for i, expected := range expectations {
			s.Call("streams.Append", write(s.Name(string(rune('a'+i))), expected, events(2)...)...)
		}
	}},
	{"append-expected-existing", func(s *record.Session) {
		for i, expected := range expectations {
			stream := s.Name(string(rune('a' + i)))
			fill(s, stream, 3)
			s.Call("streams.Append", write(stream, expected, events(2)...)...)
		}
	}},
	{"append-again", func(s *record.Session) {
		a, e := s.Name("a"), events(5)
		again := func(note, stream, expected string, messages ...string) {
			s.Note("%s", note).Call("streams.Append", write(stream, expected, messages...)...)
		}
		again("first", a, "no_stream{}", e[:3]...)
		for _, expected := range expectations {
			again("same events", a, expected, e[:3]...)
		}
		again("the first of them", a, "any{}", e[0])
		again("the first of them", a, "no_stream{}", e[0])
		again("the last of them", a, "any{}", e[2])
		again("the last of them", a, "revision:1", e[2])
		again("in another order", a, "any{}", e[1], e[0])
		again("in another order", a, "no_stream{}", e[1], e[0])
		again("old and new", a, "any{}", e[2], e[3])
		again("old and new", a, "revision:1", e[2], e[3])
		again("new and old", a, "any{}", e[4], e[0])
		again("one id twice", s.Name("b"), "any{}", e[0], e[0])
		again("in another stream", s.Name("c"), "any{}", e[:3]...)
		s.Call("streams.Read", from(a, "start{}", "count:20"+usual))
		s.Call("streams.Read", from(s.Name("b"), "start{}", "count:20"+usual))
	}},
	{"append-nothing", func(s *record.Session) {
		fill(s, s.Name("b"), 3)
		for _, stream := range []string{"a", "b"} {
			for _, expected := range expectations {
				s.Note("no events").Call("streams.Append", target(s.Name(stream), expected))
			}
			s.Call("streams.Read", from(s.Name(stream), "start{}", "count:20"+usual))
		}
	}},
	{"append-malformed", func(s *record.Session) {
		a, e := target(s.Name("a"), "any{}"), "proposed_message{"+event("x", "{}")+"}"
		s.Note("no request").Call("streams.Append")
		s.Note("empty request").Call("streams.Append", "")
		s.Note("no options").Call("streams.Append", e)
		s.Note("options twice").Call("streams.Append", a, a, e)
		s.Note("options last").Call("streams.Append", e, a)
		s.Note("no stream").Call("streams.Append", "options{any{}}", e)
		s.Note("empty stream").Call("streams.Append", target("", "any{}"), e)
		s.Note("no id").Call("streams.Append", a, `proposed_message{metadata{key:"type" value:"x"} metadata{key:"content-type" value:"application/json"}}`)
		s.Note("empty id").Call("streams.Append", a, `proposed_message{id{} metadata{key:"type" value:"x"} metadata{key:"content-type" value:"application/json"}}`)
		s.Note("id of zeros").Call("streams.Append", a, "proposed_message{"+message(uuid.Nil, "x", "application/json", "{}")+"}")
		s.Note("id that is none").Call("streams.Append", a, `proposed_message{id{string:"none"} metadata{key:"type" value:"x"} metadata{key:"content-type" value:"application/json"}}`)
		s.Call("streams.Read", from(s.Name("a"), "start{}", "count:20"+usual))
	}},
	{"append-metadata", func(s *record.Session) {
		a := s.Name("a")
		one := func(note, m string) { s.Note("%s", note).Call("streams.Append", write(a, "any{}", m)...) }
		id := func() string { return "id{" + structured(uuid.New()) + "} " }
		one("neither", id())
		one("no type", id()+`metadata{key:"content-type" value:"application/json"}`)
		one("no content-type", id()+`metadata{key:"type" value:"x"}`)
		one("empty type", message(uuid.New(), "", "application/json", "{}"))
		one("empty content-type", message(uuid.New(), "x", "", "{}"))
		one("plain text", message(uuid.New(), "x", "text/plain", "text"))
		one("with a character set", message(uuid.New(), "x", "application/json; charset=utf-8", "{}"))
		one("bytes", message(uuid.New(), "x", "application/octet-stream", "\x00\xff"))
		one("JSON that is none", message(uuid.New(), "x", "application/json", "{"))
		one("no data", message(uuid.New(), "x", "application/json", ""))
		one("id as text", `id{string:"`+uuid.NewString()+`"} metadata{key:"type" value:"x"} metadata{key:"content-type" value:"application/json"}`)
		one("another key, and created", event("x", "{}")+` metadata{key:"other" value:"y"} metadata{key:"created" value:"1"}`)
		one("custom metadata", event("x", "{}")+` custom_metadata:"{\"$correlationId\":\"c\",\"user\":1}"`)
		one("custom metadata of bytes", event("x", "{}")+` custom_metadata:"\xff\x00"`)
		one("system type", event("$x", "{}"))
		one("long type", event(strings.Repeat("x", 1000), "{}"))
		s.Call("streams.Read", from(a, "start{}", "count:20"+usual))
	}},
	{"append-names", func(s *record.Session) {
		for _, stream := range []string{
			"$" + s.Name("system"), "$$" + s.Name("described"), "$$$" + s.Name("described-system"),
			"$$$$" + s.Name("twice"), s.Name("späce and ☃/?#&%@"), s.Name(strings.Repeat("long", 200)),
		} {
			s.Call("streams.Append", write(stream, "any{}", event("x", "{}"))...)
			s.Call("streams.Read", from(stream, "start{}", "count:2"+usual))
		}
		for _, stream := range []string{"$all", "$", "$$", " "} {
			s.Note("stays empty").Call("streams.Append", write(stream, "revision:99", event("x", "{}"))...)
		}
		for _, stream := range []string{"$all", "$", "$$", " ", ""} {
			s.Own().Call("streams.Read", from(stream, "start{}", "count:2"+usual))
		}
	}},
	{"append-headers", func(s *record.Session) {
		for _, leader := range []string{"true", "false", "maybe"} {
			s.Note("requires-leader: %s", leader).Header("requires-leader", leader).
				Call("streams.Append", write(s.Name("a"), "any{}", event("x", "{}"))...)
		}
		s.Note("connection-name").Header("connection-name", "witness").
			Call("streams.Append", write(s.Name("a"), "any{}", event("x", "{}"))...)
	}},
}
