package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// TestBackupsWhileTheServerWorks makes backups while a client writes. Each of them opens, and has all events that were
// confirmed before it began, and of the others the first ones.
func TestBackupsWhileTheServerWorks(t *testing.T) {
	n := runOn(t, t.TempDir())
	large := testenv.ByLane(6, 30)
	for range large { // so that a backup takes as long as several commits
		_, err := n.core.WriteEvent("large", core.ExpectAny, core.JSONEvent("t", bytes.Repeat([]byte("1"), 500_000)))
		require.NoError(t, err)
	}
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := n.core.WriteEvent("live", core.ExpectAny, core.JSONEvent("t", []byte("{}"))); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	for i := range testenv.ByLane(4, 10) {
		before, err := n.core.View().Info("live")
		require.NoError(t, err)
		var backup []byte
		if i%2 == 0 {
			var b bytes.Buffer
			require.NoError(t, n.Backup(t.Context(), &b))
			backup = b.Bytes()
		} else {
			backup = n.download(t, map[bool]string{true: "ops", false: "admin"}[i%4 == 1])
		}
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, store.DiskFile), backup, 0o600))
		restored := runOn(t, dir)
		after, err := restored.core.View().Info("live")
		require.NoError(t, err)
		require.GreaterOrEqual(t, after.Last, before.Last)
		require.Len(t, restored.events(t, "live"), int(after.Last)+1)
		require.Len(t, restored.events(t, "large"), large)
		require.NoError(t, restored.Close())
	}
	close(stop)
	<-ended
}

// download returns the backup that a server sends over HTTP.
func (n *node) download(t *testing.T, login string) []byte {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.HTTPURL()+"/admin/backup", http.NoBody)
	require.NoError(t, err)
	r.SetBasicAuth(login, users.FirstPassword)
	transport := &http.Transport{DialContext: n.network.Dial, DisableKeepAlives: true}
	reply, err := transport.RoundTrip(r)
	require.NoError(t, err)
	defer func() { require.NoError(t, reply.Body.Close()) }()
	require.Equal(t, http.StatusOK, reply.StatusCode)
	body, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	require.Len(t, body, int(reply.ContentLength), "a client can see whether it has everything")
	return body
}

// TestWhoMayBackUp checks the replies to others, and those of a server without a directory.
func TestWhoMayBackUp(t *testing.T) {
	n := runOn(t, t.TempDir())
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "U", "changeit", nil))
	for _, login := range []string{"", "u"} {
		require.Equal(t, http.StatusUnauthorized, n.asked(t, http.MethodGet, "/admin/backup", "", login).status)
	}
	t.Setenv(string(onDisk), "") // this server must be in memory
	memory := run(t)
	reply := memory.asked(t, http.MethodGet, "/admin/backup", "", "admin")
	require.Equal(t, http.StatusNotFound, reply.status)
	require.Contains(t, string(reply.body), "in memory")
	require.ErrorIs(t, memory.Backup(t.Context(), io.Discard), ErrInMemory)
}

// writerFunc is a function as an io.Writer.
type writerFunc func(b []byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// TestABackupThatIsNotComplete checks that Backup returns the reason.
func TestABackupThatIsNotComplete(t *testing.T) {
	n := runOn(t, t.TempDir())
	full := errors.New("no space left on device")
	require.ErrorIs(t, n.Backup(t.Context(), writerFunc(func([]byte) (int, error) { return 0, full })), full)

	ctx, cancel := context.WithCancel(t.Context())
	require.ErrorIs(t, n.Backup(ctx, writerFunc(func(b []byte) (int, error) { cancel(); return len(b), nil })), context.Canceled)

	closed := make(chan error, 1)
	err := n.Backup(t.Context(), writerFunc(func(b []byte) (int, error) {
		if closed != nil {
			go func(to chan<- error) { to <- n.Close() }(closed)
			<-n.Done()
		}
		return len(b), nil
	}))
	require.ErrorIs(t, err, core.ErrClosed)
	require.NoError(t, <-closed)
	require.ErrorIs(t, n.Backup(t.Context(), io.Discard), core.ErrClosed)
}
