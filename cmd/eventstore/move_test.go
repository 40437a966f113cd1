//go:build unix

package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/scope"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestCopyFollowsUntilAnInterrupt(t *testing.T) {
	from, to := target(t), target(t)
	succeed(t, "1\n", "append", "account-1", "--connect="+from)
	cmd := exec.CommandContext(t.Context(), executable, "copy", "--all", "--connect", from, "--to", to, "--follow")
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	for lines := bufio.NewScanner(stderr); !strings.Contains(lines.Text(), "has caught up"); {
		require.True(t, lines.Scan())
	}
	succeed(t, "2\n", "append", "account-1", "--connect="+from)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.NoError(t, cmd.Wait())
	require.Contains(t, stdout.String(), `"events":2`)
	require.Equal(t, []string{"0 1", "1 2"}, data(t, succeed(t, "", "read", "account-1", "--connect="+to)))
}

// A database for a move has streams with ten events each. Of a hundred streams, one is of each of these kinds.
const (
	eventsOfStream = 10

	softDeletedStream = 1
	hardDeletedStream = 2
	truncatedStream   = 3 // before the event 5, with an access list
	streamOfLinks     = 4
)

func movedName(stream int) string { return fmt.Sprint("account-", stream) }

func movedEvent(stream, number int) eventstore.EventData {
	id := uuid.UUID{0: 1, 1: byte(number)}
	binary.BigEndian.PutUint64(id[8:], uint64(stream))
	switch {
	case stream%100 == streamOfLinks:
		return eventstore.EventData{ID: id, Type: "$>", Data: fmt.Appendf(nil, "%d@%s", number, movedName(stream-streamOfLinks))}
	case number%5 == 0:
		return eventstore.EventData{ID: id, Type: "scanned", Data: bytes.Repeat(append(id[:], 0xff), 12)}
	}
	data := fmt.Appendf(nil, `{"account": %d, "number": %d, "text": "%0160d"}`, stream, number, 0)
	return eventstore.EventData{ID: id, Type: "noted", JSON: true, Data: data, Metadata: []byte(`{"user":"ada"}`)}
}

// fillForMove writes a database. About 1,000 streams are written at a time, so no two events of a stream are neighbours.
func fillForMove(t *testing.T, c *eventstore.Client, streams int) {
	t.Helper()
	for begin := 0; begin < streams; begin += 1000 {
		for number := range eventsOfStream {
			var pending []*eventstore.PendingWrite
			for s := begin; s < min(begin+1000, streams); s++ {
				events := []eventstore.EventData{movedEvent(s, number)}
				pending = append(pending, c.AppendAsync(t.Context(), movedName(s), eventstore.ExpectedVersion(number-1), events))
			}
			for _, p := range pending {
				_, err := p.Wait(t.Context())
				require.NoError(t, err)
			}
		}
	}
	for s := 0; s < streams; s += 100 {
		_, err := c.Delete(t.Context(), movedName(s+softDeletedStream), eventstore.Any)
		require.NoError(t, err)
		_, err = c.HardDelete(t.Context(), movedName(s+hardDeletedStream), eventstore.Any)
		require.NoError(t, err)
		_, err = c.SetRawMetadata(t.Context(), movedName(s+truncatedStream), eventstore.Any, []byte(`{"$tb":5,"$acl":{"$r":"bank"}}`))
		require.NoError(t, err)
	}
}

// requireMoved checks a copy without package transfer: it has each event that can be read exactly once, and no other.
func requireMoved(t *testing.T, c *eventstore.Client, streams int) {
	t.Helper()
	next, total := make([]int, streams), 0
	for r, err := range c.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks(), eventstore.Borrowed(), eventstore.PageSize(4096)) {
		require.NoError(t, err)
		e := r.Event
		if !strings.HasPrefix(e.Stream, "account-") || e.Type == scope.FillerType || e.Type == "$streamDeleted" {
			continue
		}
		s := int(binary.BigEndian.Uint64(e.ID[8:]))
		if s%100 == truncatedStream {
			next[s] = max(next[s], 5)
		}
		want := movedEvent(s, next[s])
		if e.Stream != movedName(s) || e.Number != int64(next[s]) || e.ID != want.ID || e.Type != want.Type || e.JSON != want.JSON ||
			!bytes.Equal(e.Data, want.Data) || !bytes.Equal(e.Metadata, want.Metadata) {
			t.Fatalf("the event %d of the stream %d is %+v", next[s], s, e)
		}
		next[s]++
		total++
	}
	require.Equal(t, streams/100*(97*eventsOfStream+5), total)
	for s := 0; s < streams; s += 100 {
		page, err := c.ReadPage(t.Context(), movedName(s+softDeletedStream), eventstore.Start, 1)
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
		require.Equal(t, int64(eventsOfStream-1), page.Last)
		_, err = c.LastEvent(t.Context(), movedName(s+hardDeletedStream))
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
		m, err := c.Metadata(t.Context(), movedName(s+truncatedStream))
		require.NoError(t, err)
		require.Equal(t, []any{int64(5), []string{"bank"}}, []any{m.TruncateBefore, m.ACL.Read})
		link, err := c.LastEvent(t.Context(), movedName(s+streamOfLinks))
		require.NoError(t, err)
		require.Equal(t, movedEvent(s, eventsOfStream-1).ID, link.Event.ID)
	}
}

// node is a server in a process of its own, with a folder. Each start gives it new ports.
type node struct {
	dialect, folder string
	cmd             *exec.Cmd
	tcp, grpc       string
	client          *eventstore.Client
}

func startNode(t *testing.T, dialect, folder string) *node {
	t.Helper()
	n := &node{dialect: dialect, folder: folder}
	n.cmd = exec.CommandContext(t.Context(), executable, "serve", "--tcp=127.0.0.1:0", "--http=127.0.0.1:0", "--insecure", "--log=off",
		"--dialect", dialect, "--db", folder)
	n.cmd.Stderr = os.Stderr
	stdout, err := n.cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, n.cmd.Start())
	t.Cleanup(n.kill)
	_, err = fmt.Fscanln(stdout, &n.tcp)
	require.NoError(t, err)
	_, err = fmt.Fscanln(stdout, &n.grpc)
	require.NoError(t, err)
	n.tcp = strings.Replace(n.tcp, "://", "://admin:changeit@", 1)
	n.grpc = strings.Replace(n.grpc, "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
	n.client, err = eventstore.Connect(t.Context(), n.tcp, eventstore.WithAuthenticate())
	require.NoError(t, err)
	return n
}

func (n *node) kill() {
	if n.client != nil {
		_ = n.client.Close()
	}
	_ = n.cmd.Process.Kill()
	_ = n.cmd.Wait()
}

// end returns where the log of the node ends.
func (n *node) end(t *testing.T) int64 {
	t.Helper()
	e, err := n.client.LastEvent(t.Context(), eventstore.AllStreams)
	require.NoError(t, err)
	return e.Position.Commit
}

// A copy from the dialect 3.9 to gRPC is measured once. Then it is repeated while the program and the servers are killed.
func TestMoveWithKills(t *testing.T) {
	testenv.FullLaneOnly(t) // the fast lane has TestARunContinuesAfterAKillAtAnyWrite in package transfer
	t.Run("ordered", func(t *testing.T) { moveWithKills(t, 500, "--unordered=false") })
	t.Run("tenth", func(t *testing.T) { moveWithKills(t, 10_000, "--unordered") })
	t.Run("million", func(t *testing.T) { moveWithKills(t, 100_000, "--unordered") })
}

func moveWithKills(t *testing.T, streams int, order string) {
	t.Helper()
	from, to := startNode(t, "3.9.4", t.TempDir()), startNode(t, "23.10", t.TempDir())
	fillForMove(t, from.client, streams)
	begin := func() (*exec.Cmd, <-chan error) {
		cmd := exec.CommandContext(t.Context(), executable, "copy", "--all", order, "--connect", from.tcp, "--to", to.grpc)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		require.NoError(t, cmd.Start())
		done := make(chan error, 1)
		go func() {
			if err := cmd.Wait(); err != nil {
				done <- fmt.Errorf("%w: %s", err, &stderr)
			}
			close(done)
		}()
		return cmd, done
	}

	size := from.end(t) // about that of the copy
	began := time.Now()
	cmd, done := begin()
	require.NoError(t, <-done)
	took, peak := time.Since(began), int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) //nolint:unconvert // it has 32 bits on some systems
	if runtime.GOOS != "darwin" {
		peak <<= 10
	}
	t.Logf("%d events in %v: %.0f a second, CPU of the program %v, peak memory %d MiB", streams*eventsOfStream, took.Round(time.Millisecond),
		float64(streams*eventsOfStream)/took.Seconds(), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), peak>>20)
	to.kill()
	to = startNode(t, to.dialect, t.TempDir())

	for i, victim := range []**node{nil, &to, &from} { // the program is killed each time, because the ports change
		cmd, done := begin()
		goal := to.end(t) + 1 + rand.Int64N(size/5)
		for running := true; running && to.end(t) < goal; {
			select {
			case err := <-done:
				require.NoError(t, err)
				running = false
			case <-time.After(2 * time.Millisecond): // only to leave the processor to the copy
			}
		}
		t.Logf("kill %d at %d %% of the log", i+1, 100*to.end(t)/size)
		if victim != nil {
			(*victim).kill()
		}
		_ = cmd.Process.Kill()
		<-done
		if victim != nil {
			*victim = startNode(t, (*victim).dialect, (*victim).folder)
		}
	}
	_, done = begin()
	require.NoError(t, <-done)
	requireMoved(t, to.client, streams)
}
