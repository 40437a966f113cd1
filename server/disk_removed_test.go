package server

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestANewLogIsReported checks that only the server that makes a log says so.
func TestANewLogIsReported(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "typo")
	for _, says := range []bool{true, false} {
		var log bytes.Buffer
		s, err := Start(Config{Listen: memnet.New().Listen, DB: dir, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err)
		require.NoError(t, s.Close())
		require.Equal(t, says, strings.Contains(log.String(), "created a new one"), log.String())
		require.Equal(t, says, strings.Contains(log.String(), filepath.Join(dir, store.DiskFile)), log.String())
	}
}

// TestAServerEndsWhenItsLogIsRemoved removes the file of a server that is idle, and of one that writes.
func TestAServerEndsWhenItsLogIsRemoved(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not remove open files")
	}
	for name, writes := range map[string]bool{"idle": false, "writes": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				network := memnet.New()
				s, err := Start(Config{Listen: network.Listen, DB: dir})
				require.NoError(t, err)
				n := &node{Server: s, network: network}
				n.peer(t).appended("s", core.ExpectNoStream, "a")
				require.NoError(t, os.Remove(filepath.Join(dir, store.DiskFile)))
				if writes {
					result, err := n.core.WriteEvent("s", core.ExpectAny, core.JSONEvent("t", []byte("{}")))
					require.NoError(t, err)
					require.Equal(t, messages.CommitTimeout, result, "nothing is confirmed")
				}
				select {
				case <-s.Done():
				case <-time.After(time.Minute):
					t.Error("the server works on")
				}
				err = s.Close()
				require.ErrorIs(t, err, ErrLogRemoved)

				saved, globErr := filepath.Glob(filepath.Join(dir, "*"))
				require.NoError(t, globErr)
				require.Len(t, saved, 1)
				require.ErrorContains(t, err, saved[0])
				_, startErr := Start(Config{Listen: network.Listen, DB: dir})
				require.ErrorContains(t, startErr, saved[0], "a supervisor that starts the server again does not get an empty one")
				require.NoFileExists(t, filepath.Join(dir, store.DiskFile))
				require.NoError(t, os.Rename(saved[0], filepath.Join(dir, store.DiskFile)))
				require.NotEmpty(t, runOn(t, dir).events(t, "s"), "all confirmed events are there")
			})
		})
	}

	dir := t.TempDir()
	s, err := Start(Config{Listen: memnet.New().Listen, DB: dir})
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(dir))
	err = s.Close()
	require.ErrorIs(t, err, ErrLogRemoved, "it was removed just before the end")
	require.ErrorContains(t, err, "its events are lost unless you have a backup")
}

// TestAServerEndsWhenItsLogIsEmptied empties the file of a running server, as a shell does with ": >". Requests that
// come before the server notices it must not keep it from ending.
func TestAServerEndsWhenItsLogIsEmptied(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not shorten open files")
	}
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		network := memnet.New()
		s, err := Start(Config{Listen: network.Listen, DB: dir})
		require.NoError(t, err)
		n := &node{Server: s, network: network}
		p := n.peer(t)
		p.appended("s", core.ExpectNoStream, "a")
		path := filepath.Join(dir, store.DiskFile)
		require.NoError(t, os.Truncate(path, 0))
		for range 3 {
			p.send(&messages.StreamRead{Stream: "s", Count: 1})
		}
		result, err := n.core.WriteEvent("s", core.ExpectAny, core.JSONEvent("t", []byte("{}")))
		require.NoError(t, err)
		require.Equal(t, messages.CommitTimeout, result, "nothing is confirmed")
		require.Error(t, s.Backup(t.Context(), io.Discard))
		select {
		case <-s.Done():
		case <-time.After(time.Minute):
			t.Error("the server works on")
		}
		err = s.Close()
		require.ErrorIs(t, err, ErrLogRemoved)
		require.ErrorContains(t, err, "to 0 bytes while the server had it open; restore a backup")
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Zero(t, info.Size(), "the server did not write to it")
	})
}
