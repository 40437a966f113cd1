package main

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The last read side was removed from the configuration, so that the program runs none.
func TestForgetAReadSideOfTheProgram(t *testing.T) {
	h, dir := readHandler{got: make(chan string, 10)}, t.TempDir()
	environ := append(serveHandler(t, &texts{}), "CHIEF_KEEP_EVENTS=1")
	n := start(t, slices.Concat(environ, serveReadHandler(t, h, "a")), "--db", dir)
	_, err := n.process(t.Context(), "7", "first")
	require.NoError(t, err)
	<-h.got
	require.Contains(t, fail(t, exitFailed, nil, "readside", "forget", "--id", "a", "--address", n.addresses[0]), "from this process's configuration")
	n.end()

	n = start(t, environ, "--db", dir)
	_, err = n.process(t.Context(), "7", "second")
	require.NoError(t, err)
	require.Contains(t, fail(t, exitFailed, nil, "readside", "forget", "--id", "b", "--address", n.addresses[0]), `the store has ["a"]`)
	require.Empty(t, succeed(t, "readside", "forget", "--id", "a", "--address", n.addresses[0]))
	require.Contains(t, fail(t, exitFailed, nil, "readside", "forget", "--id", "a", "--address", n.addresses[0]), "no such read side")

	t.Run("compaction", func(t *testing.T) { // its first round is after 5 s
		testenv.FullLaneOnly(t)
		history := chiefpb.NewHistoryServiceClient(n.conn)
		require.Eventually(t, func() bool {
			list, err := history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{EntityId: "7"})
			return err == nil && len(list.GetRevisions()) == 1
		}, 12*scavengeCheckInterval, scavengeCheckInterval/100)
	})
}

// A scavenge is due when the log has grown by the size of the file after the last one, also for a program that was started again.
func TestAutomaticScavenges(t *testing.T) {
	const part = 512 << 10
	dir, log := t.TempDir(), (&settings{logLevel: "off"}).logger(nil)
	client, _, closeAll, err := (&serve{DB: dir}).open(t.Context(), log, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, closeAll()) }()
	var largest int64
	for range 16 {
		data := make([]byte, part)
		_, _ = rand.Read(data) // so that the server cannot compress it
		written, err := client.AppendOne(t.Context(), "a", eventstore.Any, eventstore.EventData{Type: "bytes", Data: data})
		require.NoError(t, err)
		require.NoError(t, client.TruncateBefore(t.Context(), "a", int64(written.Last)))
		s := scavenger{client: client, stream: "bank~scavenges", dir: dir, minGrowth: 2 * part, log: log}
		require.NoError(t, s.scavengeIfDue(t.Context()))
		file, err := os.Stat(filepath.Join(dir, "eventstore.db"))
		require.NoError(t, err)
		largest = max(largest, file.Size())
	}
	require.Less(t, largest, int64(12*part))
	last, err := client.LastEvent(t.Context(), "bank~scavenges")
	require.NoError(t, err)
	require.Regexp(t, `^{"position":\d+,"size":\d+}$`, string(last.Event.Data))
	require.Less(t, last.Event.Number, int64(8))
}
