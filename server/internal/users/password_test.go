package users

import (
	"encoding/base64"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// TestHashOfARealServer uses a salt and a hash that a 4.1.4 server made for the password changeit.
func TestHashOfARealServer(t *testing.T) {
	d := storedUser{Salt: "WNdk2ErIO8QXGH3Fo0EkCw==", Hash: "0AdHzXKgS0yRqp/ygox4449ljIQ="}
	require.True(t, d.verify("changeit"))
	require.False(t, d.verify("changeIt"))
	require.False(t, d.verify(""))
	ofShortSalt, err := hashWithSHA1("changeit", []byte("abc"))
	require.NoError(t, err)
	for _, broken := range []storedUser{{}, {Salt: "?"}, {Salt: "YWJj", Hash: ofShortSalt}, {Salt: d.Salt, Hash: "-"}} {
		require.False(t, broken.verify("changeit"), broken)
	}
}

// TestTheStoredFormOfAHashWithSHA256 uses a hash of the password "grüß dich" that Python's hashlib made.
func TestTheStoredFormOfAHashWithSHA256(t *testing.T) {
	d := storedUser{Salt: "WNdk2ErIO8QXGH3Fo0EkCw==", Hash: "sha256:BdYrwTFpVqcNs0/tPk0G+2SPzydhDulD0y7o8LlHVHY="}
	require.True(t, d.verify("grüß dich"))
	require.False(t, d.verify("gruß dich"))
	require.False(t, d.verify(""))
}

// Real servers and earlier releases can only check a hash that was made with SHA-1.
func TestANewPasswordIsHashedAsOnARealServer(t *testing.T) {
	var d storedUser
	d.setPassword("new")
	salt, err := base64.StdEncoding.DecodeString(d.Salt)
	require.NoError(t, err)
	want, err := hashWithSHA1("new", salt)
	require.NoError(t, err)
	require.Equal(t, want, d.Hash)
}

// Earlier releases stored "-" instead of a hash if SHA-1 was forbidden.
func TestALostHashMatchesOnlyTheFirstPasswordOfABuiltInUser(t *testing.T) {
	for _, user := range []struct {
		login   string
		number  int64
		isKnown bool
	}{{"admin", 0, true}, {"ops", 0, true}, {"admin", 1, false}, {"other", 0, false}} {
		stored := storedUser{LoginName: user.login, Salt: "AAAAAAAAAAAAAAAAAAAAAA==", Hash: "-"}
		u := openUsers(t, func() (events []core.FirstEvent) {
			for number := range user.number + 1 {
				event := core.JSONEvent(typeUserUpdated, stored.encode())
				events = append(events, core.FirstEvent{Stream: userPrefix + user.login, Number: number, Event: event})
			}
			return events
		})

		for _, wrong := range []string{"wrong", "-", ""} {
			_, err := u.SignIn(user.login, wrong)
			require.ErrorIs(t, err, ErrUnauthorized, user)
		}
		_, err := u.SignIn(user.login, FirstPassword)
		require.Equal(t, user.isKnown, err == nil, user)
	}
}

// TestPasswordsAreHashedOnce checks that neither the right password nor the last wrong one is hashed again. Once the
// right one is known, no wrong one is hashed.
func TestPasswordsAreHashedOnce(t *testing.T) {
	u := openUsers(t, FirstEvents)
	a, err := u.account("admin")
	require.NoError(t, err)
	require.False(t, u.checkPassword(a, "wrong"))
	require.NotNil(t, a.wrong.Load())
	require.Nil(t, a.right.Load())
	a.data.Hash, err = hashWithSHA1("wrong", make([]byte, saltSize)) // hashing it again would give another result
	require.NoError(t, err)
	a.data.Salt = "AAAAAAAAAAAAAAAAAAAAAA=="
	require.False(t, u.checkPassword(a, "wrong"), "remembered")

	a, err = u.account("ops")
	require.NoError(t, err)
	require.True(t, u.checkPassword(a, "changeit"))
	a.data.Hash = ""
	require.True(t, u.checkPassword(a, "changeit"), "remembered")
	require.False(t, u.checkPassword(a, "wrong"))
	require.Nil(t, a.wrong.Load(), "not hashed")
	again, err := u.account("ops")
	require.NoError(t, err)
	require.Same(t, a, again)
}

// openUsers returns the users of a new log that begins with the given events.
func openUsers(t *testing.T, first func() []core.FirstEvent) *Service {
	t.Helper()
	log, err := core.OpenStore("")
	require.NoError(t, err)
	n, err := core.Open(&core.Config{
		Dialect: new(core.Rules), Log: slog.New(slog.DiscardHandler), Store: log, Now: time.Now, NewID: uuid.New, Events: core.Events{First: first},
	})
	require.NoError(t, err)
	return New(n)
}
