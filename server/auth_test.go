package server

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/users"
)

func TestPackageCredentials(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	read := &messages.EventRead{Stream: "s"}
	long := strings.Repeat("l", 255)
	for _, wrong := range [][]string{
		{"admin", "wrong"},
		{"nobody", "x"},
		{"", "x"},
		{"", ""},
		{"Admin", "changeit"},
		{"admin", "Changeit"},
		{"admin", ""},
		{"admin", "changeit "},
		{long, long},
		{"üser", "pä"},
	} {
		a := p.call(read, wrong...)
		require.Equal(t, messages.NotAuthenticated, a.command, wrong)
		require.Equal(t, "Not Authenticated", string(a.body))
	}
	// Wrong credentials are reported before any other error. Heartbeats and IdentifyClient do not check them.
	for command, want := range map[messages.Command]messages.Command{
		messages.Ping:                 messages.NotAuthenticated,
		messages.ReadEvent:            messages.NotAuthenticated,
		0x7F:                          messages.NotAuthenticated,
		messages.WriteEventsCompleted: messages.NotAuthenticated,
		messages.HeartbeatRequest:     messages.HeartbeatResponse,
		messages.IdentifyClient:       messages.ClientIdentified,
	} {
		body := []byte{0xFF, 0xFF}
		if command == messages.IdentifyClient {
			body = []byte{8, 1}
		}
		require.Equal(t, want, p.call(messages.Raw(command, body), "admin", "no").command, command)
	}
	for _, good := range [][]string{nil, {"admin", "changeit"}, {"ops", "changeit"}} {
		require.Equal(t, messages.ReadEventCompleted, p.call(read, good...).command)
	}
	// Valid credentials of an earlier package do not help wrong ones.
	require.Equal(t, messages.ReadEventCompleted, p.call(read, "admin", "changeit").command)
	require.Equal(t, messages.NotAuthenticated, p.call(read, "admin", "changeiT").command)
}

// TestUsersThatChange checks that a session does not use remembered credentials after a user has changed. The user of a
// successful Authenticate stays for the whole connection, as on a real server.
func TestUsersThatChange(t *testing.T) {
	n := run(t)
	admin := &access.User{Login: "admin", Roles: []string{access.RoleAdmins}}
	p := n.peer(t)
	ping, system := messages.Raw(messages.Ping, nil), &messages.EventRead{Stream: "$x"}
	const denied, missing = "\x08\x05\x12\x00", "\x08\x02\x12\x00"
	is := func(want messages.Command, credentials ...string) {
		t.Helper()
		require.Equal(t, want, p.call(ping, credentials...).command, credentials)
	}
	require.Equal(t, messages.NotAuthenticated, p.call(messages.Raw(messages.Authenticate, nil), "u", "1").command)
	is(messages.NotAuthenticated)
	require.Equal(t, users.Success, n.users.Create(admin, "u", "U", "1", []string{access.RoleAdmins}))
	is(messages.Pong)
	is(messages.Pong, "u", "1")
	require.Equal(t, users.Success, n.users.ResetPassword(admin, "u", "2"))
	is(messages.NotAuthenticated, "u", "1")
	is(messages.NotAuthenticated)
	is(messages.Pong, "u", "2")

	require.Equal(t, messages.Authenticated, p.call(messages.Raw(messages.Authenticate, nil), "u", "2").command)
	require.Equal(t, users.Success, n.users.Update(admin, "u", "U", nil))
	require.Equal(t, denied, string(p.call(system, "u", "2").body))
	require.Equal(t, missing, string(p.call(system).body))
	require.Equal(t, users.Success, n.users.Disable(admin, "u"))
	is(messages.NotAuthenticated, "u", "2")
	is(messages.Pong)
	require.Equal(t, users.Success, n.users.Enable(admin, "u"))
	is(messages.Pong, "u", "2")
	require.Equal(t, users.Success, n.users.Remove(admin, "u"))
	is(messages.NotAuthenticated, "u", "2")
	require.Equal(t, missing, string(p.call(system).body))
	require.Equal(t, messages.NotAuthenticated, p.call(messages.Raw(messages.Authenticate, nil), "u", "2").command)
	is(messages.NotAuthenticated)
}
