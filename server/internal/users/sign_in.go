package users

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // what a real server hashes passwords with
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// userPrefix and a login are the name of the user's stream. Its last event has everything about the user.
const userPrefix = "$user-"

// storedUser is the data of this event.
type storedUser struct {
	LoginName string   `json:"loginName"`
	FullName  string   `json:"fullName"`
	Salt      string   `json:"salt"`
	Hash      string   `json:"hash"`
	Disabled  bool     `json:"disabled,omitempty"`
	Groups    []string `json:"groups,omitzero"`
}

// encode returns the data in the format of a real server.
func (d *storedUser) encode() []byte { return dotnet.EncodeIndented(d) }

// How a real server hashes passwords.
const (
	hashIterations = 1000
	hashSize       = 20
	saltSize       = 16
	minSaltSize    = 8
)

// setPassword hashes a password with a new salt.
func (d *storedUser) setPassword(password string) {
	salt := make([]byte, saltSize)
	_, _ = rand.Read(salt) // it does not fail
	d.Salt, d.Hash = base64.StdEncoding.EncodeToString(salt), hashOf(password, salt)
}

// verify reports whether the password is right. It is slow on purpose.
func (d *storedUser) verify(password string) bool {
	salt, err := base64.StdEncoding.DecodeString(d.Salt)
	if err != nil || len(salt) < minSaltSize {
		return false
	}
	return subtle.ConstantTimeCompare([]byte(hashOf(password, salt)), []byte(d.Hash)) == 1
}

func hashOf(password string, salt []byte) string {
	key, err := pbkdf2.Key(sha1.New, password, salt, hashIterations, hashSize)
	if err != nil {
		return "-" // not a possible hash: where SHA-1 is forbidden, no password is right
	}
	return base64.StdEncoding.EncodeToString(key)
}

// account is a user as of one event, with what is known about the password.
type account struct {
	number int64 // of the event
	data   storedUser
	user   *access.User

	// Digests of the right password and of the last wrong one, once they were given. So a password is hashed only once.
	// When the right one is known, wrong ones are not hashed at all.
	right, wrong atomic.Pointer[[sha256.Size]byte]
}

// Service checks passwords and manages users. It caches accounts. Events never change, so a cached account stays valid
// for its event.
type Service struct {
	node      *core.Node
	everybody *access.User // the user of all requests if authorization is switched off, else nil

	// changes counts the changes of users.
	changes atomic.Uint64

	mu      sync.Mutex
	byLogin map[string]*account

	// hashing is locked while a password is hashed, so that many wrong passwords keep only one processor busy.
	hashing sync.Mutex
}

// Version changes whenever a user is changed. A successful SignIn stays valid while the version is the same.
func (u *Service) Version() uint64 { return u.changes.Load() }

// maxAccounts bounds the cache. It is emptied when there are more.
const maxAccounts = 10_000

// Reasons why a user cannot sign in.
var (
	ErrUnauthorized = errors.New("unknown login, wrong password or disabled user")
	ErrOtherLogin   = errors.New("the user's stream contains a different login")
)

// SignIn returns the user with this login and password. The time that it takes does not depend on the password. Errors
// other than ErrUnauthorized and ErrOtherLogin are those of the store.
func (u *Service) SignIn(login, password string) (*access.User, error) {
	if u.everybody != nil {
		return u.everybody, nil
	}
	a, err := u.account(login)
	switch {
	case err != nil:
		return nil, err
	case a.data.LoginName != login:
		return nil, ErrOtherLogin
	case a.data.Disabled || !u.check(a, password):
		return nil, ErrUnauthorized
	}
	return a.user, nil
}

// Anonymous returns the user of a request without credentials. It is nil unless authorization is disabled.
func (u *Service) Anonymous() *access.User { return u.everybody }

// SwitchRightsOff disables authorization, so that every request runs as admin regardless of its credentials. Call it
// before the service is used.
func (u *Service) SwitchRightsOff() {
	u.everybody = &access.User{Login: "system", Roles: []string{access.RoleAdmins}}
}

// account returns the current account of a login.
func (u *Service) account(login string) (*account, error) {
	_, event, err := u.node.View().Event(userPrefix+login, -1)
	if err != nil {
		return nil, err
	}
	if event == nil {
		return nil, ErrUnauthorized
	}
	u.mu.Lock()
	a := u.byLogin[login]
	u.mu.Unlock()
	if a != nil && a.number == event.Number {
		return a, nil
	}
	data, ok := parseUser(event)
	if !ok {
		return nil, ErrUnauthorized
	}
	a = &account{number: event.Number, data: data, user: &access.User{
		Login: login, Roles: append(slices.Clone(data.Groups), login), ExactCase: u.node.Dialect.Generation >= core.Generation20,
	}}
	u.remember(login, a)
	return a, nil
}

func parseUser(event *store.Record) (data storedUser, ok bool) {
	var d *storedUser
	if err := json.Unmarshal(core.EventData(event.Encoded), &d); err != nil || d == nil {
		return storedUser{}, false
	}
	return *d, true
}

func (u *Service) remember(login string, a *account) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byLogin == nil || len(u.byLogin) >= maxAccounts {
		u.byLogin = make(map[string]*account)
	}
	u.byLogin[strings.Clone(login)] = a
}

// check reports whether the password is right, and remembers the result.
func (u *Service) check(a *account, password string) bool {
	given := sha256.Sum256([]byte(password))
	if good, known := a.checkRemembered(&given); known {
		return good
	}
	u.hashing.Lock()
	defer u.hashing.Unlock()
	if good, known := a.checkRemembered(&given); known { // another goroutine has checked the same password
		return good
	}
	good := a.data.verify(password)
	if good {
		a.right.Store(&given)
	} else {
		a.wrong.Store(&given)
	}
	return good
}

// verify is storedUser.verify for one caller at a time.
func (u *Service) verify(d *storedUser, password string) bool {
	u.hashing.Lock()
	defer u.hashing.Unlock()
	return d.verify(password)
}

// checkRemembered compares a password with those that were checked before. known is false if it has to be hashed.
func (a *account) checkRemembered(given *[sha256.Size]byte) (good, known bool) {
	if right := a.right.Load(); right != nil {
		return subtle.ConstantTimeCompare(right[:], given[:]) == 1, true
	}
	wrong := a.wrong.Load()
	return false, wrong != nil && *wrong == *given
}

// New returns the users in the log of a node.
func New(n *core.Node) *Service { return &Service{node: n} }

// Committed makes changes of users take effect before the replies are sent. The writer calls it after each commit.
func (u *Service) Committed(streams []string) {
	for _, stream := range streams {
		if stream[0] == '$' && isUserStream(stream) {
			u.changes.Add(1)
		}
	}
}

// isUserStream reports whether a stream is that of a user, or its metastream.
func isUserStream(stream string) bool {
	return strings.HasPrefix(strings.TrimPrefix(stream, store.MetastreamPrefix), userPrefix)
}
