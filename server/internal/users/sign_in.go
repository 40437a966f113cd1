package users

import (
	"crypto/sha256"
	"crypto/subtle"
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

// userPrefix followed by a login is the name of the stream that stores that user.
const userPrefix = "$user-"

// storedUser is the JSON body of an event in a user's stream. The last event holds the user's complete current state.
type storedUser struct {
	LoginName string   `json:"loginName"`
	FullName  string   `json:"fullName"`
	Salt      string   `json:"salt"`
	Hash      string   `json:"hash"`
	Disabled  bool     `json:"disabled,omitempty"`
	Groups    []string `json:"groups,omitzero"`
}

// encode returns the user as JSON, formatted the way a real server formats it.
func (d *storedUser) encode() []byte { return dotnet.EncodeIndented(d) }

// account is a cache entry for one version of a user. It also remembers the results of password checks.
type account struct {
	number int64 // each change to a user is stored as an event; this is the number of the one cached here
	data   storedUser
	user   *access.User

	// right and wrong hold fast digests of the correct password and of the last wrong password, or nil until a client
	// has sent one. They avoid repeating the slow hash. Once right is set, no password needs the slow hash.
	right, wrong atomic.Pointer[[sha256.Size]byte]
}

// Service checks passwords and manages users. It caches accounts. Events never change, so a cached account stays valid
// as long as its event is the last in the user's stream.
type Service struct {
	node       *core.Node
	noAuthUser *access.User // if authorization is disabled, the user that all requests run as; otherwise nil

	// changes is incremented whenever a user is modified, so that connections know when to check credentials again.
	changes atomic.Uint64

	mu      sync.Mutex
	byLogin map[string]*account

	// hashing allows only one password check at a time, so that a flood of wrong passwords can occupy only one CPU.
	hashing sync.Mutex
}

// Version changes whenever a user is changed. A successful SignIn stays valid while the version is the same.
func (u *Service) Version() uint64 { return u.changes.Load() }

// maxAccounts is the capacity of the account cache. When the cache is full, it is cleared.
const maxAccounts = 10_000

// SignIn returns these errors when it rejects a user.
var (
	ErrUnauthorized = errors.New("unknown login, wrong password or disabled user")
	ErrOtherLogin   = errors.New("the user's stream contains a different login")
)

// SignIn returns the user with this login and password. The comparison with the correct password takes constant time.
// Any error other than ErrUnauthorized and ErrOtherLogin comes from reading the store.
func (u *Service) SignIn(login, password string) (*access.User, error) {
	if u.noAuthUser != nil {
		return u.noAuthUser, nil
	}

	a, err := u.account(login)
	switch {
	case err != nil:
		return nil, err
	case a.data.LoginName != login:
		return nil, ErrOtherLogin
	case a.data.Disabled || !u.checkPassword(a, password):
		return nil, ErrUnauthorized
	}
	return a.user, nil
}

// Anonymous returns the user of a request without credentials. It is nil unless authorization is disabled.
func (u *Service) Anonymous() *access.User { return u.noAuthUser }

// DisableAuthorization makes every request run as admin regardless of its credentials. Call it before the service is
// used.
func (u *Service) DisableAuthorization() {
	u.noAuthUser = &access.User{Login: "system", Roles: []string{access.RoleAdmins}}
}

// account returns the current account for a login, from the cache if the user has not changed.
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
		Login:     login,
		Roles:     append(slices.Clone(data.Groups), login),
		ExactCase: u.node.Dialect.Generation >= core.Generation20,
	}}
	u.cacheAccount(login, a)
	return a, nil
}

func parseUser(event *store.Record) (data storedUser, ok bool) {
	var d *storedUser
	if err := json.Unmarshal(core.EventData(event.Encoded), &d); err != nil || d == nil {
		return storedUser{}, false
	}

	// We know the lost password only in the first event of a built-in user.
	isBuiltIn := d.LoginName == AdminLogin || d.LoginName == opsLogin
	if d.Hash == lostHash && isBuiltIn && event.Number == 0 {
		d.setPassword(FirstPassword)
	}
	return *d, true
}

func (u *Service) cacheAccount(login string, a *account) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byLogin == nil || len(u.byLogin) >= maxAccounts {
		u.byLogin = make(map[string]*account)
	}
	u.byLogin[strings.Clone(login)] = a
}

// checkPassword reports whether password is correct for the account. It caches the result, because hashing is slow.
func (u *Service) checkPassword(a *account, password string) bool {
	given := sha256.Sum256([]byte(password))
	if good, known := a.checkCached(&given); known {
		return good
	}

	u.hashing.Lock()
	defer u.hashing.Unlock()

	// Another goroutine may have cached the result while we waited for the lock.
	if good, known := a.checkCached(&given); known {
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

// verify reports whether password matches the user's stored hash. Checks run one at a time, to limit their CPU use.
func (u *Service) verify(d *storedUser, password string) bool {
	u.hashing.Lock()
	defer u.hashing.Unlock()
	return d.verify(password)
}

// checkCached tries to check a password from its digest and the cached results of earlier checks. If known is
// false, the cache has no answer and the caller must hash the password.
func (a *account) checkCached(given *[sha256.Size]byte) (good, known bool) {
	if right := a.right.Load(); right != nil {
		return subtle.ConstantTimeCompare(right[:], given[:]) == 1, true
	}
	wrong := a.wrong.Load()
	return false, wrong != nil && *wrong == *given
}

// New returns a Service for the users that are stored in the node's log.
func New(n *core.Node) *Service { return &Service{node: n} }

// Committed changes Version if a commit touched a user's stream. The log writer calls it after each commit and before
// it sends the replies, so that a change to a user is in effect by the time it is acknowledged.
func (u *Service) Committed(streams []string) {
	for _, stream := range streams {
		if stream[0] == '$' && isUserStream(stream) {
			u.changes.Add(1)
		}
	}
}

// isUserStream reports whether stream stores a user's account, or is the metadata stream of such a stream.
func isUserStream(stream string) bool {
	return strings.HasPrefix(strings.TrimPrefix(stream, store.MetastreamPrefix), userPrefix)
}
