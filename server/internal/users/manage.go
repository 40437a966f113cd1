package users

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// These are the streams and event types that store user accounts. Each user also has a stream named $user-LOGIN.
const (
	usersStream         = "$users"
	notificationsStream = "$users-password-notifications"
	typeUser            = "$User"
	typeUserCreated     = "$UserCreated"
	typeUserUpdated     = "$UserUpdated"
	typePasswordChanged = "$PasswordChanged"
)

// A real server writes this metadata for a user's stream and for the password notifications stream, so we do too.
const (
	userMetadata          = `{"$acl":{"$w":"$admins","$d":"$admins","$mw":"$admins"}}`
	notificationsMetadata = `{"$maxAge":3600}`
)

// Result is the outcome of a user management request. Its value is the name that the HTTP API reports.
type Result string

// These are the possible outcomes of a user management request.
const (
	Success      Result = "Success"
	NotFound     Result = "NotFound"
	Conflict     Result = "Conflict"
	Unauthorized Result = "Unauthorized"
	TryAgain     Result = "TryAgain"
	Failed       Result = "Error"
)

// Details describes a user, without the password hash.
type Details struct {
	Login, FullName string
	Groups          []string
	Disabled        bool
	Updated         time.Time // zero if only the login is known
}

// AdminLogin is the login of the built-in administrator. FirstPassword is the initial password of all built-in users.
const (
	AdminLogin    = "admin"
	FirstPassword = "changeit"
)

// opsLogin is the login of the other built-in user.
const opsLogin = "ops"

// builtInUsers returns the users that every new database starts with. The result is cached because hashing their
// passwords is slow and tests start many servers.
var builtInUsers = sync.OnceValue(func() []storedUser {
	builtIn := []storedUser{
		{LoginName: AdminLogin, FullName: "Event Store Administrator", Groups: []string{access.RoleAdmins}},
		{LoginName: opsLogin, FullName: "Event Store Operations", Groups: []string{access.RoleOps}},
	}
	for i := range builtIn {
		builtIn[i].setPassword(FirstPassword)
	}
	return builtIn
})

// FirstEvents returns the events that create the built-in users in a new log, in the order that a real server uses.
func FirstEvents() []core.FirstEvent {
	builtIn := builtInUsers()
	var all []core.FirstEvent

	for i := range builtIn {
		stream := store.MetastreamPrefix + userPrefix + builtIn[i].LoginName
		event := core.JSONEvent(core.TypeMetadata, []byte(userMetadata))
		all = append(all, core.FirstEvent{Stream: stream, Number: 0, Event: event})
	}
	for i := range builtIn {
		event := core.JSONEvent(typeUserCreated, builtIn[i].encode())
		all = append(all, core.FirstEvent{Stream: userPrefix + builtIn[i].LoginName, Number: 0, Event: event})
	}
	for i := range builtIn {
		event := messages.NewEvent{Type: typeUser, Data: []byte(builtIn[i].LoginName)}
		all = append(all, core.FirstEvent{Stream: usersStream, Number: int64(i), Event: event})
	}
	return all
}

// Create creates a user. It also succeeds, without changing anything, if the user already exists with this password.
func (u *Service) Create(by *access.User, login, fullName, password string, groups []string) Result {
	if !by.IsAdmin() {
		return Unauthorized
	}

	v := u.node.View()
	info, err := v.Info(userPrefix + login)
	if err != nil {
		return Failed
	}

	switch data, _, result := u.userData(login); {
	case result == Failed:
		return Failed
	case result == Success && u.verify(&data, password):
		return Success
	case result == Success:
		return Conflict
	}

	data := storedUser{LoginName: login, FullName: fullName, Groups: groups}
	data.setPassword(password)

	// Write the metadata first. If a user with this login was deleted earlier, this makes the stream readable again,
	// without its old events.
	metadata := core.JSONEvent(core.TypeMetadata, []byte(userMetadata))
	result, err := u.node.WriteEvent(store.MetastreamPrefix+userPrefix+login, core.ExpectAny, metadata)
	switch {
	case err == nil && result == messages.WrongExpectedVersion:
		return TryAgain
	case err != nil || result != messages.Success:
		return Failed
	}

	if written := u.write(&data, typeUserCreated, info.Last); written != Success {
		return written
	}

	listEntry := messages.NewEvent{Type: typeUser, Data: []byte(login)}
	return resultOf(u.node.WriteEvent(usersStream, core.ExpectAny, listEntry))
}

// Update replaces the full name and the groups of a user.
func (u *Service) Update(by *access.User, login, fullName string, groups []string) Result {
	return u.changeAsAdmin(by, login, true, func(d *storedUser) {
		d.FullName = fullName
		d.Groups = groups
	})
}

// Enable lets a disabled user sign in again.
func (u *Service) Enable(by *access.User, login string) Result {
	return u.changeAsAdmin(by, login, false, func(d *storedUser) {
		d.Disabled = false
	})
}

// Disable stops a user from signing in.
func (u *Service) Disable(by *access.User, login string) Result {
	return u.changeAsAdmin(by, login, true, func(d *storedUser) {
		d.Disabled = true
	})
}

// ResetPassword replaces the password of a user.
func (u *Service) ResetPassword(by *access.User, login, password string) Result {
	return u.changeAsAdmin(by, login, true, func(d *storedUser) {
		d.setPassword(password)
	})
}

// ChangePassword replaces the password of a user. Anyone who knows the current password may do this.
func (u *Service) ChangePassword(login, current, password string) Result {
	return u.change(login, true, func(d *storedUser) Result {
		if !u.verify(d, current) {
			return Unauthorized
		}
		d.setPassword(password)
		return Success
	})
}

// Remove deletes a user. The login can be used again.
func (u *Service) Remove(by *access.User, login string) Result {
	if !by.IsAdmin() {
		return Unauthorized
	}

	_, event, result := u.userData(login)
	if result != Success {
		return result
	}

	deleted, err := u.node.DeleteStream(userPrefix+login, event.Number, false)
	if notified := u.writePasswordChanged(login); notified != Success {
		return notified
	}
	return resultOf(deleted.Result, err)
}

// Get returns the details of a user.
func (u *Service) Get(login string) (Details, Result) {
	data, event, result := u.userData(login)
	if result != Success {
		return Details{}, result
	}
	created := messages.EventRecord{Created: event.Created}
	return Details{login, data.FullName, data.Groups, data.Disabled, created.CreatedTime()}, Success
}

// List returns all users, sorted by login.
func (u *Service) List() ([]Details, Result) {
	v := u.node.View()
	info, err := v.Info(usersStream)
	switch {
	case err != nil || info.Deleted:
		return nil, Failed
	case !info.Exists():
		return nil, NotFound
	}

	var logins []string
	for number := info.Min; number <= info.Last; number++ {
		e, err := v.EventRecord(usersStream, number)
		if err != nil {
			return nil, Failed
		}
		if login := string(e.Data); e.Type == typeUser && !slices.Contains(logins, login) {
			logins = append(logins, login)
		}
	}

	var found []Details
	for _, login := range logins {
		switch details, result := u.Get(login); result {
		case Success:
			found = append(found, details)
		case NotFound: // the user was deleted
		default:
			return nil, result
		}
	}

	slices.SortFunc(found, func(a, b Details) int {
		return cmp.Or(strings.Compare(strings.ToLower(a.Login), strings.ToLower(b.Login)), strings.Compare(a.Login, b.Login))
	})
	return found, Success
}

// userData reads a user's current data from the last event of the user's stream. It also returns that event.
func (u *Service) userData(login string) (storedUser, *store.Record, Result) {
	_, event, err := u.node.View().Event(userPrefix+login, -1)
	switch {
	case err != nil:
		return storedUser{}, nil, Failed
	case event == nil:
		return storedUser{}, nil, NotFound
	}

	data, ok := parseUser(event)
	if !ok {
		return storedUser{}, nil, Failed
	}
	return data, event, Success
}

// changeAsAdmin makes a change that only an administrator may make.
func (u *Service) changeAsAdmin(by *access.User, login string, notify bool, modify func(*storedUser)) Result {
	if !by.IsAdmin() {
		return Unauthorized
	}
	return u.change(login, notify, func(d *storedUser) Result {
		modify(d)
		return Success
	})
}

// change reads a user's data, lets the callback modify it, and writes it back. If the callback does not return Success,
// nothing is written. If notify is set, change first writes a password change notification.
func (u *Service) change(login string, notify bool, modify func(*storedUser) Result) Result {
	data, event, result := u.userData(login)
	if result != Success {
		return result
	}

	if modified := modify(&data); modified != Success {
		return modified
	}

	if notify {
		if notified := u.writePasswordChanged(login); notified != Success {
			return notified
		}
	}
	return u.write(&data, typeUserUpdated, event.Number)
}

func (u *Service) write(data *storedUser, eventType string, expected int64) Result {
	return resultOf(u.node.WriteEvent(userPrefix+data.LoginName, expected, core.JSONEvent(eventType, data.encode())))
}

// writePasswordChanged writes a password change notification, which tells nodes to drop a user's cached password.
func (u *Service) writePasswordChanged(login string) Result {
	_, earlier, err := u.node.View().Event(notificationsStream, -1)
	if err != nil {
		return Failed
	}

	if earlier == nil {
		metadata := core.JSONEvent(core.TypeMetadata, []byte(notificationsMetadata))
		if _, err := u.node.WriteEvent(store.MetastreamPrefix+notificationsStream, core.ExpectAny, metadata); err != nil {
			return Failed
		}
	}

	data := dotnet.EncodeIndented(struct {
		LoginName string `json:"loginName"`
	}{login})
	result, err := u.node.WriteEvent(notificationsStream, core.ExpectAny, core.JSONEvent(typePasswordChanged, data))
	switch {
	case err == nil && result == messages.Success:
		return Success
	case err == nil && result == messages.WrongExpectedVersion:
		return Conflict
	default:
		return Failed
	}
}

// resultOf converts the outcome of a write or a delete to the result of the user management request.
func resultOf(result messages.OperationResult, err error) Result {
	switch {
	case err != nil:
		return Failed
	case result == messages.Success:
		return Success
	case result == messages.WrongExpectedVersion || result == messages.StreamDeleted:
		return Conflict
	default:
		return Failed
	}
}
