package conformance_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func (p *peer) authenticate(credentials ...string) serverFrame {
	p.t.Helper()
	return p.call(messages.Raw(messages.Authenticate, []byte("a body is not looked at")), credentials...)
}

// is checks which user the connection has by default: "refused" for wrong credentials, "anonymous", "somebody" for
// any user, or "admin".
func (p *peer) is(who string) {
	p.t.Helper()
	a := p.call(&messages.EventRead{Stream: "$users", RequireLeader: true})
	switch who {
	case "refused":
		p.notAuthenticated(a, "Not Authenticated")
		p.notAuthenticated(p.call(ping("")), "Not Authenticated")
		if !p.bridged { // a bridge refuses an unknown command without asking the server
			p.notAuthenticated(p.call(messages.Raw(0x7F, nil)), "Not Authenticated")
		}
	case "admin":
		require.Equal(p.t, messages.ReadEventSuccess, readEventResult(p.t, a))
	default:
		require.Equal(p.t, messages.ReadEventAccessDenied, readEventResult(p.t, a))
		p.alive()
	}
}

func readEventResult(tb testing.TB, a serverFrame) messages.ReadEventResult {
	tb.Helper()
	var m pb.ReadEventCompleted
	a.into(tb, messages.ReadEventCompleted, &m)
	return m.GetResult()
}

func (p *peer) notAuthenticated(a serverFrame, text string) {
	p.t.Helper()
	require.Equal(p.t, messages.NotAuthenticated, a.command, "%s", a)
	if !p.bridged {
		require.Equal(p.t, text, string(a.body))
	}
}

// The credentials of Authenticate become the default of the connection, even if they are wrong.
func TestAuthenticate(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	p.is("anonymous")
	p.notAuthenticated(p.authenticate(), "No user credentials provided.")
	p.is("anonymous")
	require.Equal(t, messages.Authenticated, p.authenticate(p.admin()...).command)
	p.is("admin")
	p.notAuthenticated(p.authenticate(), "No user credentials provided.")
	p.is("admin")
	system := &messages.EventRead{Stream: "$users", RequireLeader: true}
	require.Equal(t, messages.ReadEventAccessDenied, readEventResult(t, p.call(system, "ops", "changeit")), "credentials of a request replace the default")
	p.notAuthenticated(p.call(system, "admin", "wrong"), "Not Authenticated")
	p.is("admin")

	for _, wrong := range [][]string{
		{"admin", "wrong"},
		{"nobody", "x"},
		{"", "x"},
		{"admin", ""},
		{"", ""},
		{"Admin", p.admin()[1]},
		{strings.Repeat("l", 255), strings.Repeat("p", 255)},
		{"üser", "✓"},
	} {
		if since(t, "20.10") && !p.bridged && (len(wrong[0]) > 127 || wrong[0] == "üser") { // the server cannot decode them
			other := dialPeer(t, srv)
			other.write(other.frame(other.id(), ping(""), wrong...))
			other.ended()
			continue
		}
		p.notAuthenticated(p.authenticate(wrong...), "Unauthorized")
		p.is("refused")
		// Heartbeats and identification need no credentials. Requests with good credentials still work.
		require.Equal(t, messages.HeartbeatResponse, p.call(messages.Raw(messages.HeartbeatRequest, nil)).command)
		p.identify(1)
		require.Equal(t, messages.ReadEventSuccess, readEventResult(t, p.call(system, p.admin()...)))
		p.is("refused")
	}
	require.Equal(t, messages.Authenticated, p.authenticate("ops", "changeit").command)
	p.is("ops")
}

// Requests that are sent right after Authenticate already use the new credentials.
func TestAuthenticatePipelined(t *testing.T) {
	p := dialPeer(t, serve(t))
	read := &messages.EventRead{Stream: "$users", RequireLeader: true}
	good, behind, wrong, last := p.id(), p.id(), p.id(), p.id()
	p.write(slices.Concat(
		p.frame(good, messages.Raw(messages.Authenticate, nil), p.admin()...), p.frame(behind, read),
		p.frame(wrong, messages.Raw(messages.Authenticate, nil), "admin", "wrong"), p.frame(last, read),
	))
	require.Equal(t, messages.Authenticated, p.reply(good).command)
	require.Equal(t, messages.ReadEventSuccess, readEventResult(t, p.reply(behind)))
	p.notAuthenticated(p.reply(wrong), "Unauthorized")
	p.notAuthenticated(p.reply(last), "Not Authenticated")
}

// If the body is empty too, servers up to 5.0 cannot tell an empty password from missing credentials.
func TestEmptyPasswords(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	name := "conformance-" + strings.ToLower(t.Name()) + "-" + p.of("").String()
	p.writeUser(name, name, "", "")
	p.t.Cleanup(func() { p.call(deleteOf("$user-"+name, -2, false), p.admin()...) })
	require.Equal(t, messages.Pong, p.call(ping("body"), name, "").command)
	require.Equal(t, messages.Authenticated, p.authenticate(name, "").command)
	p.is("somebody")
	if since(t, "20.10") {
		require.Equal(t, messages.Pong, p.call(ping(""), name, "").command)
		require.Equal(t, messages.Authenticated, p.call(messages.Raw(messages.Authenticate, nil), name, "").command)
		p.notAuthenticated(p.call(ping(""), "admin", ""), "Not Authenticated")
		return
	}
	for _, r := range []messages.Request{ping(""), messages.Raw(messages.Authenticate, nil)} {
		other := dialPeer(t, srv)
		other.write(other.frame(other.id(), r, name, ""))
		for _, a := range other.ended() {
			require.Equal(t, messages.BadRequest, a.command, "%s", a)
			require.Equal(t, messages.ID{}, a.id)
		}
	}
}

// This test checks which fields the event of a user must have. Each case uses a new user, because a real server
// remembers passwords.
func TestUserEvents(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	for _, good := range []string{"", `,"disabled":false`, `,"fullName":"F"`, `,"other":1`, `,"groups":null`, `,"GROUPS":[]`} {
		name := p.newUser(good)
		require.Equal(t, messages.Pong, p.call(ping(""), name, "password").command, good)
		p.notAuthenticated(p.call(ping(""), name, "Password"), "Not Authenticated")
		p.notAuthenticated(p.call(ping(""), strings.ToUpper(name), "password"), "Not Authenticated")
	}
	for _, bad := range []string{
		`,"disabled":true`, `,"salt":"?"`, `,"salt":"YWJj"`, `,"hash":""`, `,"groups":"g"`, `,"disabled":"x"`, `}}`, `} x`,
	} {
		name := p.newUser(bad)
		p.notAuthenticated(p.call(ping(""), name, "password"), "Not Authenticated")
		p.notAuthenticated(dialPeer(t, srv).authenticate(name, "password"), "Unauthorized")
	}
	// If the event belongs to another login, the server notices this before it checks the password.
	name := p.newUser("")
	p.writeUser(name, "another", "password", "")
	for _, password := range []string{"password", "wrong"} {
		for _, a := range []serverFrame{p.call(ping(""), name, password), dialPeer(t, srv).authenticate(name, password)} {
			// The source of real servers has a gRPC status for this, but runs have reported the HTTP status 500. A bridge
			// cannot tell that from the failure of a proxy.
			if p.bridged && !srv.Embedded() && strings.Contains(string(a.body), "HTTP status 500") {
				require.Equal(t, messages.BadRequest, a.command)
			} else {
				p.notAuthenticated(a, "Internal Server Error")
			}
		}
	}
	// Administrators are the members of a group. From 20.6 on, its name must be in lower case.
	name = p.newUser(`,"groups":["$Admins"]`)
	require.Equal(t, messages.Authenticated, p.authenticate(name, "password").command)
	if since(t, "20.10") {
		p.is("somebody")
	} else {
		p.is("admin")
	}
}

// After a successful Authenticate the connection keeps its user, even if the user is disabled or deleted.
func TestAuthenticatedForGood(t *testing.T) {
	p := dialPeer(t, serve(t))
	name := p.newUser(`,"groups":["$admins"]`)
	require.Equal(t, messages.Authenticated, p.authenticate(name, "password").command)
	p.writeUser(name, name, "other", `,"disabled":true`)
	p.is("admin")
	p.call(deleteOf("$user-"+name, -2, false), p.admin()...)
	p.is("admin")
	p.notAuthenticated(p.authenticate("nobody", "x"), "Unauthorized")
	p.is("refused")
}

// If the default credentials were wrong and become right later, servers up to 5.0 accept them. Later servers need
// another Authenticate.
func TestWrongDefaultsAreLookedUpAgain(t *testing.T) {
	p := dialPeer(t, serve(t))
	name := "conformance-" + strings.ToLower(t.Name()) + "-" + p.of("").String()
	p.notAuthenticated(p.authenticate(name, "password"), "Unauthorized")
	p.is("refused")
	p.writeUser(name, name, "password", "")
	p.t.Cleanup(func() { p.call(deleteOf("$user-"+name, -2, false), p.admin()...) })
	if since(t, "20.10") {
		p.is("refused")
		require.Equal(t, messages.Authenticated, p.authenticate(name, "password").command)
	}
	p.is("somebody")
}
