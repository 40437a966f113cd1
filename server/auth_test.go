package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/users"
)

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

// TestPasswordsInFIPSMode checks a server that may not use SHA-1.
func TestPasswordsInFIPSMode(t *testing.T) {
	if !testenv.InFIPSMode(t) {
		return
	}

	n := run(t)
	p := n.peer(t)
	ping := messages.Raw(messages.Ping, nil)
	admin := &access.User{Login: "admin", Roles: []string{access.RoleAdmins}}
	require.Equal(t, users.Success, n.users.Create(admin, "u", "U", "1", nil))
	require.Equal(t, users.Success, n.users.ChangePassword("u", "1", "2"))
	require.Equal(t, users.Success, n.users.ResetPassword(admin, "ops", "new"))

	// An earlier release stored the first hash in FIPS mode. The second is the SHA-1 hash of changeit.
	for login, hash := range map[string]string{"lost": "-", "sha1": "0AdHzXKgS0yRqp/ygox4449ljIQ="} {
		data := `{"loginName":"` + login + `","salt":"WNdk2ErIO8QXGH3Fo0EkCw==","hash":"` + hash + `"}`
		result, err := n.core.WriteEvent("$user-"+login, core.ExpectAny, core.JSONEvent("$UserCreated", []byte(data)))
		require.NoError(t, err)
		require.Equal(t, messages.Success, result)
	}

	right := map[string]string{"admin": users.FirstPassword, "ops": "new", "u": "2"}
	for _, login := range []string{"admin", "ops", "u", "lost", "sha1"} {
		for _, password := range []string{"-", "1", "2", "new", users.FirstPassword} {
			want := messages.NotAuthenticated
			if password == right[login] {
				want = messages.Pong
			}
			require.Equal(t, want, p.call(ping, login, password).command, "%s:%s", login, password)
		}
	}
}
