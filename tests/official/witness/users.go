package main

import (
	"fmt"
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

func login(name string) string { return fmt.Sprintf("options{login_name:%q}", name) }

// manageUsers makes every call of the users service about someone.
func manageUsers(s *record.Session, name string) {
	s.Call("users.Create", fmt.Sprintf("options{login_name:%q password:%q full_name:%q groups:%q groups:%[2]q}", name, "first", "Someone", s.Name("staff")))
	s.Call("users.Details", login(name))
	s.Note("again").Call("users.Create", fmt.Sprintf("options{login_name:%q password:%q full_name:%q}", name, "first", "Someone"))
	s.Call("users.Update", fmt.Sprintf("options{login_name:%q password:%q full_name:%q groups:%q}", name, "first", "Someone else", "$ops"))
	s.Call("users.ChangePassword", fmt.Sprintf("options{login_name:%q current_password:%q new_password:%q}", name, "wrong", "second"))
	s.Call("users.ChangePassword", fmt.Sprintf("options{login_name:%q current_password:%q new_password:%q}", name, "first", "second"))
	s.Call("users.ResetPassword", fmt.Sprintf("options{login_name:%q new_password:%q}", name, "third"))
	s.Call("users.Disable", login(name))
	s.Note("again").Call("users.Disable", login(name))
	s.Call("users.Details", login(name))
	s.Call("users.Enable", login(name))
	s.Note("again").Call("users.Enable", login(name))
	s.Call("users.Details", login(name))
	s.Call("users.Delete", login(name))
	s.Note("again").Call("users.Delete", login(name))
	s.Call("users.Details", login(name))
}

var users = []scenario{
	{"users", func(s *record.Session) {
		manageUsers(s, s.Name("ann"))
		s.Call("users.Details", login("admin"))
		s.Call("users.Details", login("ops"))
		user(s, "bob")
		s.Own().Note("all").Call("users.Details", "")
		s.Own().Note("all").Call("users.Details", "options{}")
	}},
	{"users-malformed", func(s *record.Session) {
		for _, method := range []string{"Create", "Update", "Delete", "Disable", "Enable", "ChangePassword", "ResetPassword"} {
			s.Call("users."+method, "")
			s.Call("users."+method, "options{}")
			s.Note("no such user").Call("users."+method, login(s.Name("none")))
		}
	}},
	{"users-as-others", func(s *record.Session) {
		ann := user(s, "ann")
		for i, who := range []*record.Session{ann, s.Anonymous(), s.Note("wrong password").As("admin", "wrong"), s.Note("no such user").As("nobody", "x")} {
			manageUsers(who, s.Name(fmt.Sprint("made-", i)))
			who.Note("oneself").Call("users.Details", login(s.Name("ann")))
			who.Own().Note("all").Call("users.Details", "")
		}
		ann.Note("oneself").Call("users.ChangePassword", fmt.Sprintf("options{login_name:%q current_password:%q new_password:%q}", s.Name("ann"), "ann", "new"))
	}},
	{"users-sign-in", func(s *record.Session) {
		a := s.Name("a")
		fill(s, a, 1)
		ann := user(s, "ann")
		try := func(who *record.Session, note string) {
			s.Pause(time.Second) // a server remembers passwords for a while
			who.Note("%s", note).Call("streams.Read", from(a, "start{}", "count:1"+usual))
		}
		try(ann, "right password")
		try(s.As(s.Name("ann"), "wrong"), "wrong password")
		try(s.As(s.Name("none"), "x"), "no such user")
		try(s.As("", ""), "empty name")
		try(s.Anonymous(), "no credentials")
		for _, header := range []string{"Basic", "Basic !", "Basic YQ==", "Bearer x", "x", ""} {
			try(s.Header("authorization", header), fmt.Sprintf("authorization: %q", header))
		}
		s.Call("users.ResetPassword", fmt.Sprintf("options{login_name:%q new_password:%q}", s.Name("ann"), "new"))
		try(ann, "old password")
		try(s.As(s.Name("ann"), "new"), "new password")
		s.Call("users.Disable", login(s.Name("ann")))
		try(s.As(s.Name("ann"), "new"), "disabled")
		s.Call("users.Enable", login(s.Name("ann")))
		try(s.As(s.Name("ann"), "new"), "enabled")
		s.Call("users.Delete", login(s.Name("ann")))
		try(s.As(s.Name("ann"), "new"), "deleted")
	}},
}
