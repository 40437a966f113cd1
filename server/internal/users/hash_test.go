package users

import (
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
	require.True(t, (&storedUser{Salt: firstSalt, Hash: firstHash}).verify(FirstPassword))
	require.False(t, d.verify("changeIt"))
	require.False(t, d.verify(""))
	ofShortSalt, err := hashOf("changeit", []byte("abc"))
	require.NoError(t, err)
	for _, broken := range []storedUser{{}, {Salt: "?"}, {Salt: "YWJj", Hash: ofShortSalt}, {Salt: d.Salt, Hash: "-"}} {
		require.False(t, broken.verify("changeit"), broken)
	}
}

// TestPasswordsAreHashedOnce checks that neither the right password nor the last wrong one is hashed again. Once the
// right one is known, no wrong one is hashed.
func TestPasswordsAreHashedOnce(t *testing.T) {
	u := openUsers(t)
	a, err := u.account("admin")
	require.NoError(t, err)
	require.False(t, u.checkPassword(a, "wrong"))
	require.NotNil(t, a.wrong.Load())
	require.Nil(t, a.right.Load())
	a.data.Hash, err = hashOf("wrong", make([]byte, saltSize)) // hashing it again would give another result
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

// openUsers returns the users of a new log.
func openUsers(t *testing.T) *Service {
	t.Helper()
	log, err := core.OpenStore("")
	require.NoError(t, err)
	n, err := core.Open(&core.Config{
		Dialect: new(core.Rules), Log: slog.New(slog.DiscardHandler), Store: log, Now: time.Now, NewID: uuid.New, Events: core.Events{First: FirstEvents},
	})
	require.NoError(t, err)
	return New(n)
}
