package server

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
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

// TestOnlyTheFirstPasswordMatchesInFIPSMode checks a server that may not use SHA-1, and so cannot hash passwords.
func TestOnlyTheFirstPasswordMatchesInFIPSMode(t *testing.T) {
	const mode = "fips140=only"
	if os.Getenv("GODEBUG") != mode {
		again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestOnlyTheFirstPasswordMatchesInFIPSMode$")
		again.Env = append(os.Environ(), "GODEBUG="+mode)
		out, err := again.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}

	n := run(t)
	p := n.peer(t)
	ping := messages.Raw(messages.Ping, nil)
	require.Equal(t, messages.Pong, p.call(ping).command, "anonymous clients need no hash")

	// Earlier releases stored this hash in FIPS mode.
	old := core.JSONEvent("$UserCreated", []byte(`{"loginName":"old","salt":"AAAAAAAAAAAAAAAAAAAAAA==","hash":"-"}`))
	result, err := n.core.WriteEvent("$user-old", core.ExpectAny, old)
	require.NoError(t, err)
	require.Equal(t, messages.Success, result)

	for _, login := range []string{"admin", "ops", "old"} {
		for _, password := range []string{"wrong", "-"} {
			require.Equal(t, messages.NotAuthenticated, p.call(ping, login, password).command, "%s:%s", login, password)
			require.Equal(t, users.Unauthorized, n.users.ChangePassword(login, password, "new"))
		}
	}

	require.Equal(t, messages.NotAuthenticated, p.call(ping, "old", users.FirstPassword).command)
	require.Equal(t, messages.Pong, p.call(ping, "admin", users.FirstPassword).command)
	require.Equal(t, messages.Pong, p.call(ping, "ops", users.FirstPassword).command)

	admin := &access.User{Login: "admin", Roles: []string{access.RoleAdmins}}
	before := n.core.Store.Tip()
	require.Equal(t, users.Failed, n.users.Create(admin, "u", "U", "new", nil))
	require.Equal(t, users.Failed, n.users.ResetPassword(admin, "ops", "new"))
	require.Equal(t, before, n.core.Store.Tip(), "nothing is written")
}
