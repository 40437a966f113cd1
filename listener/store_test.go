package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/storetest"
)

func TestStores(t *testing.T) {
	t.Parallel() // the tests of leases mostly wait
	t.Run("memory", func(t *testing.T) {
		s := listener.MemoryStore()
		storetest.Run(t, func(*testing.T) listener.Store { return s })
	})
	t.Run("file", func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "made", "when", "needed")
		require.NoError(t, listener.FileStore(dir).(listener.Remover).Remove(t.Context(), "a"), "the folder is missing")
		storetest.Run(t, func(*testing.T) listener.Store { return listener.FileStore(dir) })
	})
	t.Run("stream", func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
		storetest.Run(t, func(t *testing.T) listener.Store { return listener.StreamStore(srv.Client(t), "checkpoint-") })
	})
	t.Run("the store of other tests", func(t *testing.T) {
		testenv.FullLaneOnly(t)
		s := newLeasedTxStore()
		storetest.RunTx(t, func(*testing.T) listener.TxStore[*txData] { return s }, storetest.Effects[*txData]{
			Put: func(_ context.Context, tx *txData, key, value string) error {
				tx.values[key] = value
				return nil
			},
			Get: func(_ context.Context, tx *txData, key string) (string, error) { return tx.values[key], nil },
		})
	})
}

func TestAFileStoreStaysInItsFolderAndReadsItsOwn(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, "store")
	require.NoError(t, listener.FileStore(dir).Save(t.Context(), "../../evil", eventstore.After(5)))
	entries, err := os.ReadDir(parent)
	require.NoError(t, err)
	require.Len(t, entries, 1)
	got, err := listener.FileStore(dir).Load(t.Context(), "../../evil")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(5), got)
	entries, err = os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1, "no temporary file is left")
}

func TestErrorNamesTheInvalidCheckpointFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "a.checkpoint")
	for content, cause := range map[string]string{
		"": "it is empty", "\x00\x00\x00": "it contains NUL bytes", "a\x00t\x00\n\x00": "UTF-16 without a byte-order mark",
		"after": `the line "after" does not end with a newline`, "17": `the line "17" does not end with a newline`, "after 4": `the line "after 4" does not end with a newline`,
		"after 4\n1\n": "it has more than one line", " after 4\n": `got " after 4"`, "after x\r\n": `"x" is not an event number`,
		"\ufeff": "it is empty", "\xff\xfe4\x00": `the line "4" does not end with a newline`,
	} {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		_, err := listener.FileStore(dir).Load(t.Context(), "a")
		require.ErrorContains(t, err, path+" is not a valid checkpoint: ")
		require.ErrorContains(t, err, cause)
		require.ErrorContains(t, err, `write one line such as "after 41"`)
		require.NotErrorIs(t, err, listener.ErrNoCheckpoint)
	}
}

// Somebody corrects a checkpoint with an editor.
func TestCheckpointFilesOfEditors(t *testing.T) {
	for name, content := range map[string]string{
		"CRLF": "after 4\r\n", "a byte-order mark": "\ufeffafter 4\n",
		"UTF-16":            "\xff\xfea\x00f\x00t\x00e\x00r\x00 \x004\x00\r\x00\n\x00",
		"big-endian UTF-16": "\xfe\xff\x00a\x00f\x00t\x00e\x00r\x00 \x004\x00\n",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, "a.checkpoint"), []byte(content), 0o600))
			at, err := listener.FileStore(dir).Load(t.Context(), "a")
			require.NoError(t, err)
			require.Equal(t, eventstore.After(4), at)
		})
	}
}

// A mistyped directory, or one whose disk is not mounted, has no checkpoint. The listener begins again, and the log says
// where it has looked.
func TestAMissingCheckpointIsLogged(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "checkpoints")
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		var log locked.Text
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: listener.FileStore(dir)}, new(seen).handle)
		require.NoError(t, err)
		stop := start(t, l)
		says := fmt.Sprintf("level=INFO msg=\"a listener is starting without a checkpoint\" listener=l from=start err=%q",
			"no checkpoint in "+filepath.Join(dir, "l.checkpoint"))
		require.Contains(t, log.String(), says)
		pauseAndResume := func() {
			_, err := l.Pause(t.Context())
			require.NoError(t, err)
			require.NoError(t, l.Resume(t.Context()))
		}
		pauseAndResume()
		require.Equal(t, 1, strings.Count(log.String(), says))
		write(t, c, 0, 1)
		synctest.Wait()
		pauseAndResume()
		require.Equal(t, 1, strings.Count(log.String(), says), "there is a checkpoint now")
		_, err = l.Pause(t.Context())
		require.NoError(t, err)
		require.NoError(t, os.Remove(filepath.Join(dir, "l.checkpoint")))
		require.NoError(t, l.Resume(t.Context()))
		require.Contains(t, log.String(), strings.Replace(says, "INFO", "WARN", 1), "the checkpoint was lost")
		require.NoError(t, stop())
	})
}

// Two processes save at the same time while a third one loads. It must never load an incomplete checkpoint. This
// happened when both used the same temporary file.
func TestCheckpointFileIsNeverIncomplete(t *testing.T) {
	dir := t.TempDir()
	checkpoints := []eventstore.Checkpoint{eventstore.After(7), eventstore.AfterPosition(eventstore.Position{Commit: 1 << 60, Prepare: 1 << 60})}
	require.NoError(t, listener.FileStore(dir).Save(t.Context(), "a", checkpoints[0]))
	var writers sync.WaitGroup
	for _, at := range checkpoints {
		writers.Go(func() {
			s := listener.FileStore(dir)
			for range 200 {
				if err := s.Save(t.Context(), "a", at); err != nil {
					t.Errorf("save: %v", err)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { writers.Wait(); close(done) }()
	for reader, over := listener.FileStore(dir), false; !over; {
		select {
		case <-done:
			over = true
		default:
		}
		at, err := reader.Load(t.Context(), "a")
		require.NoError(t, err)
		require.Contains(t, checkpoints, at)
	}
	require.Equal(t, []string{"a.checkpoint"}, files(t, dir))
}

func TestTemporaryFilesOfACrashAreRemoved(t *testing.T) {
	dir := t.TempDir()
	left, fresh := filepath.Join(dir, "a.checkpoint.17.new"), filepath.Join(dir, "a.checkpoint.18.new")
	for _, path := range []string{left, fresh} {
		require.NoError(t, os.WriteFile(path, []byte("aft"), 0o600))
	}
	hours := time.Now().Add(-2 * time.Hour)
	require.NoError(t, os.Chtimes(left, hours, hours))
	require.NoError(t, listener.FileStore(dir).Save(t.Context(), "b", eventstore.After(1)))
	require.Equal(t, []string{"a.checkpoint.18.new", "b.checkpoint"}, files(t, dir), "a recent file may still be in use")
}

func TestNamesOfFiles(t *testing.T) {
	dir := t.TempDir()
	s := listener.FileStore(dir)
	var want []string
	for name, file := range map[string]string{
		"balances":                "balances",
		"$ce-account_7.v2":        "%24ce-account_7.v2",
		"Balances":                "%42alances",
		"../a":                    "%2e.%2fa",
		"":                        "",
		strings.Repeat("a", 200):  strings.Repeat("a", 200),
		strings.Repeat("a", 1000): strings.Repeat("a", 135) + "%41edece42d63e8d9bf515a9ba6932e1c20cbc9f5a5d134645adb5db1b9737ea3",
	} {
		require.NoError(t, s.Save(t.Context(), name, eventstore.After(1)))
		want = append(want, file+".checkpoint")
	}
	require.ElementsMatch(t, want, files(t, dir))
}

// Windows 11 and other systems can store these names. Older versions of Windows must say why they cannot.
func TestCheckpointsThatAreNamedAfterDevices(t *testing.T) {
	s := listener.FileStore(t.TempDir())
	for _, name := range []string{"con", "nul", "aux.v2", "com1", "console", "com10"} {
		saveErr := s.Save(t.Context(), name, eventstore.After(1))
		at, loadErr := s.Load(t.Context(), name)
		isDevice := !filepath.IsLocal(name + ".checkpoint")
		if isDevice {
			require.ErrorContains(t, saveErr, "give the listener another name", name)
			require.ErrorContains(t, loadErr, "give the listener another name", name)
			continue
		}
		require.NoError(t, errors.Join(saveErr, loadErr), name)
		require.Equal(t, eventstore.After(1), at, name)
	}
}

// Windows neither replaces nor removes a file that is open.
func TestAFileStoreWaitsForAReaderOfItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := listener.FileStore(dir)
		readBriefly := func() {
			f, err := os.Open(filepath.Join(dir, "a.checkpoint"))
			require.NoError(t, err)
			time.AfterFunc(100*time.Millisecond, func() { _ = f.Close() })
		}
		require.NoError(t, s.Save(t.Context(), "a", eventstore.After(1)))
		readBriefly()
		require.NoError(t, s.Save(t.Context(), "a", eventstore.After(2)))
		readBriefly()
		require.NoError(t, s.(listener.Remover).Remove(t.Context(), "a"))
		time.Sleep(time.Second)
		require.Empty(t, files(t, dir))
	})
}

func files(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// The stream of a checkpoint gets a $maxAge, and the listener does not run for longer than that. It must continue after
// its checkpoint.
func TestACheckpointThatIsOlderThanItsMaxAge(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		var got seen
		run := func() {
			l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: listener.StreamStore(c, "checkpoint-")}, got.handle)
			require.NoError(t, err)
			require.NoError(t, start(t, l)())
		}
		run()
		m, err := c.Metadata(t.Context(), "checkpoint-l")
		require.NoError(t, err)
		m.MaxAge = time.Minute
		_, err = c.SetMetadata(t.Context(), "checkpoint-l", m.Version, m)
		require.NoError(t, err)
		time.Sleep(2 * time.Minute)
		write(t, c, 3, 2)
		run()
		got.want(t, 0, 5)
		m, err = c.Metadata(t.Context(), "checkpoint-l")
		require.NoError(t, err)
		require.Zero(t, m.MaxAge)
		require.NotZero(t, m.MaxCount, "the other settings are kept")
	})
}

// Somebody truncates the stream of a checkpoint, so that the listener begins again.
func TestATruncatedCheckpointIsNoCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s := listener.StreamStore(c, "checkpoint-")
		for n := range int64(3) {
			require.NoError(t, s.Save(t.Context(), "l", eventstore.After(n)))
		}
		require.NoError(t, c.TruncateBefore(t.Context(), "checkpoint-l", 3))
		_, err := s.Load(t.Context(), "l")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint)
		require.NoError(t, s.Save(t.Context(), "l", eventstore.After(7)))
		at, err := s.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(7), at)
	})
}

func TestARemovedFolderIsCreatedAgain(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "checkpoints")
	store := listener.FileStore(dir)
	require.NoError(t, store.Save(t.Context(), "l", eventstore.After(1)))
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, store.Save(t.Context(), "l", eventstore.After(2)))
	require.FileExists(t, filepath.Join(dir, "l.checkpoint"))
}

func TestTheStreamOfACheckpointGetsItsLimitBack(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.StreamStore(c, "checkpoint-")
		metadataAfter := func(saves int) eventstore.StreamMetadata {
			for range saves {
				require.NoError(t, store.Save(t.Context(), "l", eventstore.After(1)))
			}
			m, err := c.Metadata(t.Context(), "checkpoint-l")
			require.NoError(t, err)
			return m
		}
		require.EqualValues(t, 10, metadataAfter(1).MaxCount)

		_, err := c.Delete(t.Context(), "checkpoint-l", eventstore.Any)
		require.NoError(t, err)
		require.EqualValues(t, 10, metadataAfter(10).MaxCount)

		_, err = c.SetMetadata(t.Context(), "checkpoint-l", eventstore.Any, eventstore.StreamMetadata{CacheControl: time.Second})
		require.NoError(t, err)
		m := metadataAfter(10)
		require.EqualValues(t, 10, m.MaxCount)
		require.Equal(t, time.Second, m.CacheControl, "other metadata is kept")

		_, err = c.SetMetadata(t.Context(), "checkpoint-l", eventstore.Any, eventstore.StreamMetadata{MaxCount: 99})
		require.NoError(t, err)
		require.EqualValues(t, 99, metadataAfter(10).MaxCount, "another limit is kept")
	})
}

// A person corrects the first line of the file, and leaves the id.
func TestAnEditedFileLosesItsID(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		dir := t.TempDir()
		cfg := listener.Config{Name: "l", Stream: "account-1", Store: listener.FileStore(dir)}
		p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
		p.Backup.Write(t, "account-1", restore.Texts("new", 5)...)
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Original.Direct, cfg, succeed), time.Minute))
		path := filepath.Join(dir, "l.checkpoint")
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		edited := strings.ReplaceAll(strings.Replace(string(content), "after 2", "after 3", 1), "\n", "\r\n")
		require.NoError(t, os.WriteFile(path, []byte(edited), 0o600))
		var got texts
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, got.handle), time.Minute))
		require.Equal(t, []string{"new0004"}, got.take())
	})
}
