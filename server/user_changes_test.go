package server

import (
	"crypto/pbkdf2"
	"crypto/sha1"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/users"
)

var administrator = &access.User{Login: "admin", Roles: []string{access.RoleAdmins, "admin"}}

// storedUser is the data of an event of a user's stream.
type storedUser struct {
	LoginName string `json:"loginName"`
	Salt      string `json:"salt"`
	Hash      string `json:"hash"`
}

func (u *storedUser) setPassword(password string) {
	salt := make([]byte, 16)
	hash, _ := pbkdf2.Key(sha1.New, password, salt, 1000, 20)
	u.Salt, u.Hash = base64.StdEncoding.EncodeToString(salt), base64.StdEncoding.EncodeToString(hash)
}

func (u *storedUser) encode() []byte {
	b, _ := json.Marshal(u)
	return b
}

// events returns the types and data of the events of a stream.
func (n *node) events(tb testing.TB, stream string) []string {
	tb.Helper()
	v := n.core.View()
	head, err := v.Store.Head(stream, v.At)
	require.NoError(tb, err)
	var all []string
	for number := range head.Last + 1 {
		e, err := v.EventRecord(stream, number)
		require.NoError(tb, err)
		require.Equal(tb, e.ContentType == 1, e.Type != typeUser)
		all = append(all, e.Type+" "+string(e.Data))
	}
	return all
}

// TestBuiltInUsers compares the first events of the log with those of a real server.
func TestBuiltInUsers(t *testing.T) {
	n := run(t)
	const list = `$metadata {"$acl":{"$w":"$admins","$d":"$admins","$mw":"$admins"}}`
	require.Equal(t, []string{"$User admin", "$User ops"}, n.events(t, "$users"))
	for login, want := range map[string]string{
		"admin": "$UserCreated {\n  \"loginName\": \"admin\",\n  \"fullName\": \"Event Store Administrator\",\n" +
			"  \"salt\": %q,\n  \"hash\": %q,\n  \"groups\": [\n    \"$admins\"\n  ]\n}",
		"ops": "$UserCreated {\n  \"loginName\": \"ops\",\n  \"fullName\": \"Event Store Operations\",\n" +
			"  \"salt\": %q,\n  \"hash\": %q,\n  \"groups\": [\n    \"$ops\"\n  ]\n}",
	} {
		require.Equal(t, []string{list}, n.events(t, "$$$user-"+login))
		created := n.events(t, "$user-"+login)
		require.Len(t, created, 1)
		var data storedUser
		require.NoError(t, json.Unmarshal([]byte(strings.TrimPrefix(created[0], "$UserCreated ")), &data))
		require.Len(t, data.Salt, 24)
		require.Len(t, data.Hash, 28)
		require.Equal(t, []string{fmt.Sprintf(want, data.Salt, data.Hash)}, created)
	}
}

func TestCreateUser(t *testing.T) {
	n := run(t)
	for _, by := range []*access.User{nil, {Login: "ops", Roles: []string{access.RoleOps, "ops"}}} {
		require.Equal(t, users.Unauthorized, n.users.Create(by, "u", "U", "pw", nil))
	}
	require.Empty(t, n.events(t, "$$$user-u"))
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "U", "pw", []string{"g1", "g2"}))
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "other", "pw", nil), "the same password")
	require.Equal(t, users.Conflict, n.users.Create(administrator, "u", "U", "other", nil))
	require.Equal(t, users.Success, n.users.Create(administrator, "", "", "x", nil), "a login may be empty")
	require.Equal(t, []string{"$User admin", "$User ops", "$User u", "$User "}, n.events(t, "$users"))
	details, result := n.users.Get("u")
	require.Equal(t, users.Success, result)
	require.False(t, details.Updated.IsZero())
	details.Updated = details.Updated.Truncate(0)
	require.Equal(t, users.Details{Login: "u", FullName: "U", Groups: []string{"g1", "g2"}, Updated: details.Updated}, details)

	u, err := n.users.SignIn("u", "pw")
	require.NoError(t, err)
	require.Equal(t, []string{"g1", "g2", "u"}, u.Roles)
	require.False(t, u.IsAdmin())
}

func TestChangeUser(t *testing.T) {
	n := run(t)
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "U", "pw", []string{"g"}))
	changes := map[string]func(by *access.User, login string) users.Result{
		"update":  func(by *access.User, login string) users.Result { return n.users.Update(by, login, "N", []string{}) },
		"disable": n.users.Disable,
		"enable":  n.users.Enable,
		"reset":   func(by *access.User, login string) users.Result { return n.users.ResetPassword(by, login, "pw2") },
		"delete":  n.users.Remove,
	}
	for name, change := range changes {
		require.Equal(t, users.Unauthorized, change(nil, "u"), name)
		require.Equal(t, users.Unauthorized, change(&access.User{Login: "u", Roles: []string{"g", "u"}}, "u"), "%s: the user himself", name)
		require.Equal(t, users.NotFound, change(administrator, "nobody"), name)
	}
	require.Equal(t, users.NotFound, n.users.ChangePassword("nobody", "pw", "pw1"))
	require.Empty(t, n.events(t, notificationsStream))
	require.Equal(t, users.Unauthorized, n.users.ChangePassword("u", "wrong", "pw1"))
	require.Equal(t, users.Success, n.users.ChangePassword("u", "pw", "pw1"))
	for _, name := range []string{"reset", "update", "disable", "disable", "enable"} {
		require.Equal(t, users.Success, changes[name](administrator, "u"), name)
	}
	_, err := n.users.SignIn("u", "pw2")
	require.NoError(t, err)
	changed := "$PasswordChanged {\n  \"loginName\": \"u\"\n}"
	require.Equal(t, []string{changed, changed, changed, changed, changed}, n.events(t, notificationsStream), "not for enable")
	require.Equal(t, []string{`$metadata {"$maxAge":3600}`}, n.events(t, "$$"+notificationsStream))
	all := n.events(t, "$user-u")
	require.Len(t, all, 7)
	require.Contains(t, all[3], `"groups": []`)
	require.NotContains(t, all[3], "disabled")
	require.Contains(t, all[4], "\",\n  \"disabled\": true,\n  \"groups\"")

	require.Equal(t, users.Success, n.users.Remove(administrator, "u"))
	require.Equal(t, users.NotFound, n.users.Remove(administrator, "u"))
	_, result := n.users.Get("u")
	require.Equal(t, users.NotFound, result)
	list, result := n.users.List()
	require.Equal(t, users.Success, result)
	require.Len(t, list, 2)
	// The login can be used again. The old events stay hidden.
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "U", "new", nil))
	_, err = n.users.SignIn("u", "new")
	require.NoError(t, err)
	require.Equal(t, messages.ReadStreamSuccess, n.adminPeer(t).forward("$user-u", 7, 1).result)
	list, result = n.users.List()
	require.Equal(t, users.Success, result)
	require.Equal(t, []string{"admin", "ops", "u"}, []string{list[0].Login, list[1].Login, list[2].Login}, "once, though $users has it twice")
}

// adminPeer returns a client that is authenticated as the administrator.
func (n *node) adminPeer(tb testing.TB) *peer {
	tb.Helper()
	p := n.peer(tb)
	require.Equal(tb, messages.Authenticated, p.call(messages.Raw(messages.Authenticate, nil), "admin", "changeit").command)
	return p
}

// TestUserStreams checks that events which an administrator writes to the stream of a user take effect, whatever their
// type.
func TestUserStreams(t *testing.T) {
	n := run(t)
	p := n.adminPeer(t)
	ping := messages.Raw(messages.Ping, nil)
	d := storedUser{LoginName: "u"}
	d.setPassword("pw")
	put := func(data []byte) {
		t.Helper()
		var m messages.AppendCompleted
		event := messages.NewEvent{ID: uuid.New(), Type: "t", Data: data}
		require.NoError(t, m.Decode(p.call(&messages.Append{Stream: "$user-u", Expected: core.ExpectAny, Events: []messages.NewEvent{event}}).body))
		require.Equal(t, messages.Success, m.Result)
	}
	put(d.encode())
	require.Equal(t, messages.Pong, p.call(ping, "u", "pw").command)
	d.setPassword("pw2")
	put(d.encode())
	require.Equal(t, messages.NotAuthenticated, p.call(ping, "u", "pw").command)
	require.Equal(t, messages.Pong, p.call(ping, "u", "pw2").command)
	for _, data := range []string{"", "null", "[]", "{", `{"loginName":"u"}`, `{"loginName":"u","disabled":"yes"}`} {
		put([]byte(data))
		a := p.call(ping, "u", "pw2")
		require.Equal(t, messages.NotAuthenticated, a.command, data)
		require.Equal(t, "Not Authenticated", string(a.body), data)
	}
	// If the event is hidden, the user does not exist.
	put(d.encode())
	require.Equal(t, messages.Pong, p.call(ping, "u", "pw2").command)
	p.metadata("$user-u", `{"$tb":1000}`)
	require.Equal(t, messages.NotAuthenticated, p.call(ping, "u", "pw2").command)
	// In a password that is not UTF-8, the invalid bytes are replaced.
	d.setPassword("a\ufffd")
	put(d.encode())
	p.metadata("$user-u", `{}`)
	require.Equal(t, messages.Pong, p.call(ping, "u", "a\xff").command)
}

// TestUsersOfAClosedServer checks that requests do not wait for a writer that has ended.
func TestUsersOfAClosedServer(t *testing.T) {
	n := run(t)
	require.NoError(t, n.Close())
	require.Equal(t, users.Failed, n.users.Create(administrator, "u", "U", "pw", nil))
	_, err := n.core.DeleteStream("s", core.ExpectAny, false)
	require.EqualError(t, err, "the server has stopped writing")
}
