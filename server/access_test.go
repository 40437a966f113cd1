package server

import (
	"errors"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// One user of each kind.
var (
	anonymous *access.User
	operator  = &access.User{Login: "ops", Roles: []string{access.RoleOps, "ops"}}
	somebody  = &access.User{Login: "u", Roles: []string{"g", "u"}}
	everybody = []*access.User{anonymous, operator, somebody, administrator}
)

// permissionCount is the number of permissions.
const permissionCount = access.MetaWrite + 1

// who returns the logins of the users with a permission.
func (n *node) who(stream string, r access.Right) (logins []string) {
	for _, u := range everybody {
		switch {
		case !n.core.Access.Allowed(u, stream, r):
		case u == nil:
			logins = append(logins, "anonymous")
		default:
			logins = append(logins, u.Login)
		}
	}
	return logins
}

var (
	public   = []string{"anonymous", "ops", "u", "admin"}
	adminsOf = []string{"admin"} // only administrators have the permission
)

// TestTheACLOfAll checks that the ACL of $all controls who may read the log, and that no ACL allows writing to it.
func TestTheACLOfAll(t *testing.T) {
	n := run(t)
	n.adminPeer(t).metadata("$all", `{"$acl":{"$r":"ops","$w":"$all","$d":"$all"}}`)
	require.Equal(t, []string{"ops", "admin"}, n.who("$all", access.Read))
	require.Empty(t, n.who("$all", access.Write))
	require.Empty(t, n.who("$all", access.Delete))
}

// TestDefaultAccessLists in the conformance tests has the rest. It writes only JSON, and cannot delete a real server's settings.
func TestUnusualSettings(t *testing.T) {
	n := run(t)
	p := n.adminPeer(t)
	const lists = `{"$userStreamAcl":{"$r":"u","$mr":[]},"$systemStreamAcl":{"$r":["g"],"$w":"$all"}}`
	p.admin("$settings", messages.NewEvent{ID: uuid.New(), Type: "t", Data: []byte(lists)})
	require.Equal(t, []string{"u", "admin"}, n.who("s", access.Read))
	require.Equal(t, adminsOf, n.who("$$s", access.Read))
	require.Equal(t, public, n.who("$s", access.Write))
	require.Equal(t, []string{"u", "admin"}, n.who("$all", access.Read))
	require.Empty(t, n.who("$all", access.Write))
	for _, empty := range []string{"", "[]", "null", `{"$userStreamAcl":{"$r":null}}`} {
		p.admin("$settings", event("t", empty, ""))
		require.Equal(t, public, n.who("s", access.Read), empty)
		p.admin("$settings", event("t", lists, ""))
	}
	p.delete("$settings", core.ExpectAny, true)
	require.Equal(t, public, n.who("s", access.Read))
}

// TestGrantsEnd checks that a connection loses a permission when the lists change, and when it uses other credentials.
func TestGrantsEnd(t *testing.T) {
	n := run(t)
	admin, p := n.adminPeer(t), n.peer(t)
	write := func(credentials ...string) messages.OperationResult {
		var m messages.AppendCompleted
		require.NoError(t, m.Decode(p.call(&messages.Append{Stream: "s", Expected: core.ExpectAny}, credentials...).body))
		return m.Result
	}
	set := func(data string) {
		admin.call(&messages.Append{Stream: "$settings", Expected: core.ExpectAny, Events: []messages.NewEvent{
			{ID: uuid.New(), Type: "t", Data: []byte(data)},
		}})
	}
	require.Equal(t, messages.Success, write())
	admin.metadata("s", `{"$acl":{"$w":"$admins"}}`)
	require.Equal(t, messages.AccessDenied, write())
	require.Equal(t, messages.Success, write("admin", "changeit"))
	require.Equal(t, messages.AccessDenied, write())
	admin.metadata("s", `{}`)
	require.Equal(t, messages.Success, write())
	set(`{"$userStreamAcl":{"$w":"$admins"}}`)
	require.Equal(t, messages.AccessDenied, write())
	set(`{}`)
	require.Equal(t, messages.Success, write())
}

// TestPermissionChecksDoNotAllocate checks that a request to a stream without metadata does not allocate memory for its
// permission.
func TestPermissionChecksDoNotAllocate(t *testing.T) {
	n := run(t)
	n.adminPeer(t).appended("s", core.ExpectAny, "a")
	for _, u := range everybody {
		require.Zero(t, testing.AllocsPerRun(100, func() { n.core.Access.Allowed(u, "s", access.Write) }))
		require.Zero(t, testing.AllocsPerRun(100, func() { n.core.Access.Allowed(u, "$s", access.Read) }))
	}
}

// broken is a store that cannot be read.
type broken struct{ store.Store }

func (broken) Head(string, int64) (store.Head, error) { return store.Head{}, errors.New("broken") }

// TestABrokenStoreGrantsNothing checks that nobody gets a permission if the store fails, and that passwords are not reported
// as wrong.
func TestABrokenStoreGrantsNothing(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	n.core.Store = broken{n.core.Store}
	for r := range permissionCount {
		require.Empty(t, n.who("s", r))
	}
	require.Equal(t, messages.NotHandled, p.call(messages.Raw(messages.Ping, nil), "admin", "changeit").command)
	a := p.call(messages.Raw(messages.Authenticate, nil), "admin", "changeit")
	require.Equal(t, messages.NotAuthenticated, a.command)
	require.Equal(t, "Server not yet ready", string(a.body))
}
