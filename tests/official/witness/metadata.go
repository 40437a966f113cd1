package main

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// user makes a user with the name's own password and returns a session as that user.
func user(s *record.Session, name string, groups ...string) *record.Session {
	login, list := s.Name(name), ""
	for _, g := range groups {
		list += fmt.Sprintf(" groups:%q", s.Name(g))
	}
	s.Call("users.Create", fmt.Sprintf("options{login_name:%q password:%q full_name:%q%s}", login, name, name, list))
	as := s.Note("as %s", name).As(login, name)
	as.Until(known, "users.Details", fmt.Sprintf("options{login_name:%q}", login))
	return as
}

// known says whether a user's details have come, that is, whether the server lets the user in.
func known(responses []proto.Message) bool { return len(responses) > 0 }

var properties = []scenario{
	{"metadata-limits", func(s *record.Session) {
		for i, json := range []string{
			`{"$maxCount":2}`, `{"$tb":3}`, `{"$tb":99}`, `{"$maxAge":1}`, `{"$maxCount":2,"$tb":4}`,
			`{"$maxCount":0}`, `{"$maxCount":"two"}`, `{"$maxCount":-1}`, `{"$cacheControl":5,"own":{"a":[1]}}`, `{`, ``, `[]`,
		} {
			a := s.Name(fmt.Sprint(i))
			fill(s, a, 5)
			describe(s, a, json)
			if i == 3 {
				s.Pause(2500 * time.Millisecond)
			}
			s.Call("streams.Read", from(a, "start{}", "count:10"+usual))
			s.Call("streams.Read", from(a, "end{}", "count:10"+backwards+usual))
			s.Call("streams.Read", from("$$"+a, "end{}", "count:1"+backwards+usual))
			fill(s, a, 1)
			s.Call("streams.Read", from(a, "revision:1", "count:10"+usual))
		}
	}},
	{"metadata-expected", func(s *record.Session) {
		a := "$$" + s.Name("a")
		for _, expected := range expectations {
			s.Call("streams.Append", write(a, expected, event("$metadata", `{"$maxCount":9}`))...)
		}
		s.Note("another type").Call("streams.Append", write(a, "any{}", event("other", `{"$maxCount":1}`))...)
		s.Note("not marked as JSON").Call("streams.Append", write(a, "any{}", link(0, "x"))...)
		s.Call("streams.Read", from(a, "start{}", "count:10"+usual))
		s.Call("streams.Read", from(s.Name("a"), "start{}", "count:10"+usual))
	}},
	{"acl", func(s *record.Session) {
		ann, bob := user(s, "ann", "staff"), user(s, "bob")
		for _, c := range []struct{ name, acl string }{
			{"none", ""},
			{"ann", fmt.Sprintf(`{"$acl":{"$r":%q,"$w":%[1]q,"$d":%[1]q,"$mr":%[1]q,"$mw":%[1]q}}`, s.Name("ann"))},
			{"staff", fmt.Sprintf(`{"$acl":{"$r":[%q],"$w":[%[1]q],"$d":[%[1]q],"$mr":[%[1]q],"$mw":[%[1]q]}}`, s.Name("staff"))},
			{"everybody", `{"$acl":{"$r":"$all","$w":"$all","$d":"$all","$mr":"$all","$mw":"$all"}}`},
			{"admins", `{"$acl":{"$r":"$admins","$w":"$admins","$d":"$admins","$mr":"$admins","$mw":"$admins"}}`},
			{"nobody", `{"$acl":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}}`},
			{"read-only", `{"$acl":{"$r":"$all","$w":"$admins"}}`},
		} {
			a := s.Name(c.name)
			fill(s, a, 2)
			if c.acl != "" {
				describe(s, a, c.acl)
			}
			for _, who := range []*record.Session{ann, bob, s.Anonymous()} {
				access(who, a)
			}
		}
		for _, who := range []*record.Session{ann, s.Anonymous()} {
			access(who, "$"+s.Name("system"))
			who.Own().Call("streams.Read", fromAll("start{}", "count:1"+usual))
			sub := who.Own().Open("streams.Read", fromAll("end{}", live))
			sub.Wait(0)
			sub.End()
		}
	}},
}

// access does to a stream what an ACL may forbid.
func access(who *record.Session, stream string) {
	who.Call("streams.Read", from(stream, "start{}", "count:1"+usual))
	sub := who.Open("streams.Read", from(stream, "end{}", live))
	sub.Wait(1)
	sub.End()
	who.Call("streams.Append", write(stream, "any{}", event("x", "{}"))...)
	b := who.Open("streams.BatchAppend", whole(stream, "any{}", event("x", "{}")))
	b.Wait(1)
	b.End()
	who.Call("streams.Read", from("$$"+stream, "end{}", "count:1"+backwards+usual))
	who.Note("wrong revision").Call("streams.Append", write("$$"+stream, "revision:99", event("$metadata", "{}"))...)
	who.Note("wrong revision").Call("streams.Delete", target(stream, "revision:99"))
	who.Note("wrong revision").Call("streams.Tombstone", target(stream, "revision:99"))
}
