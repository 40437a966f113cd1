//go:build unix

package chaos_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// suspendTime is how long a process is suspended. It is longer than the timeout of heartbeats, which is shorter in the
// fast lane.
var suspendTime = testenv.ByLane(1500*time.Millisecond, 5*time.Second)

// startProcess starts this program again to run one test, which does nothing unless it is started in this way.
func startProcess(t *testing.T, test, argument string) (p *exec.Cmd, lines *bufio.Scanner) {
	t.Helper()
	p = exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+test+"$", "-test.v") // #nosec G204 -- the path of this program
	p.Env = append(os.Environ(), "CHAOS_PROCESS="+test, "CHAOS_ARGUMENT="+argument)
	p.Stderr = os.Stderr
	in, err := p.StdinPipe()
	require.NoError(t, err)
	out, err := p.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, p.Start())
	t.Cleanup(func() {
		_ = in.Close() // the process ends when its input is closed
		_ = p.Process.Signal(syscall.SIGCONT)
		_ = p.Process.Kill()
		_ = p.Wait()
	})
	return p, bufio.NewScanner(out)
}

// nextLine returns the rest of the next line with this prefix.
func nextLine(t *testing.T, lines *bufio.Scanner, prefix string) string {
	t.Helper()
	for lines.Scan() {
		if text, ok := strings.CutPrefix(lines.Text(), prefix); ok {
			return text
		}
	}
	require.FailNow(t, "the process has ended its output", "expected a line with the prefix %q", prefix)
	return ""
}

func suspendProcess(t *testing.T, p *exec.Cmd) {
	t.Helper()
	require.NoError(t, p.Process.Signal(syscall.SIGSTOP))
	time.Sleep(suspendTime)
	require.NoError(t, p.Process.Signal(syscall.SIGCONT))
}

// TestServerProcess is the server process of TestAServerThatStandsStill.
func TestServerProcess(t *testing.T) {
	if os.Getenv("CHAOS_PROCESS") != t.Name() {
		t.Skip("only runs as a process of another test")
	}
	srv, err := server.Start(server.Config{TCP: "127.0.0.1:0"})
	require.NoError(t, err)
	fmt.Println("\nserves " + srv.URL())
	_, _ = os.Stdin.Read(make([]byte, 1))
	require.NoError(t, srv.Close())
}

// countDials counts the connections of a client.
func countDials(dials *atomic.Int64) eventstore.Option {
	return eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	})
}

// The process of the server is suspended while a client appends. The client must notice that the server is
// silent and connect again, and each event must be stored once.
func TestAServerThatStandsStill(t *testing.T) {
	t.Parallel()
	p, lines := startProcess(t, "TestServerProcess", "")
	var dials atomic.Int64
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	short := []eventstore.Option{eventstore.WithHeartbeat(100*time.Millisecond, 400*time.Millisecond)}
	c, err := eventstore.Connect(ctx, nextLine(t, lines, "serves "), append(testenv.ByLane(short, nil), countDials(&dials))...)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	var want []uuid.UUID
	var enough atomic.Bool
	appended := make(chan error, 1)
	go func() {
		next := eventstore.NoStream
		for !enough.Load() {
			e := eventstore.EventData{ID: uuid.New(), Type: "t", Data: []byte("x")}
			r, err := c.Append(ctx, stream, next, []eventstore.EventData{e})
			if err != nil {
				appended <- err
				return
			}
			want = append(want, e.ID)
			next = r.Last
		}
		appended <- nil
	}()
	time.Sleep(200 * time.Millisecond) // so that the client is in the middle of its appends
	require.NoError(t, p.Process.Signal(syscall.SIGSTOP))
	time.Sleep(suspendTime)
	for dials.Load() == 1 && ctx.Err() == nil { // a client that has stood still itself gives the server more time
		time.Sleep(10 * time.Millisecond)
	}
	require.NoError(t, p.Process.Signal(syscall.SIGCONT))
	require.NoError(t, c.Ping(ctx))
	enough.Store(true)
	require.NoError(t, <-appended)
	require.Greater(t, dials.Load(), int64(1))
	var stored []uuid.UUID
	for e, err := range c.ReadStream(ctx, stream, eventstore.Start) {
		require.NoError(t, err)
		stored = append(stored, e.Event.ID)
	}
	require.Equal(t, want, stored)
}

// TestClientProcess is the client process of TestAClientThatStandsStill.
func TestClientProcess(t *testing.T) {
	if os.Getenv("CHAOS_PROCESS") != t.Name() {
		t.Skip("only runs as a process of another test")
	}
	var dials atomic.Int64
	c, err := eventstore.Connect(t.Context(), os.Getenv("CHAOS_ARGUMENT"), countDials(&dials))
	require.NoError(t, err)
	fmt.Println("\nconnected")
	ended := make(chan struct{})
	go func() { _, _ = os.Stdin.Read(make([]byte, 1)); close(ended) }()
	for start := time.Now(); time.Since(start) < suspendTime+2*time.Second; {
		require.NoError(t, c.Ping(t.Context()))
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Printf("\nconnections %d\n", dials.Load())
	<-ended
	require.NoError(t, c.Close())
}

// The process of the client is suspended for 5 s, and the server does not close the connection. The client must see
// that the delay was its own, and keep the connection.
func TestAClientThatStandsStill(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			go replyToHeartbeats(nc)
		}
	}()
	p, lines := startProcess(t, "TestClientProcess", "tcp://"+l.Addr().String())
	nextLine(t, lines, "connected")
	time.Sleep(200 * time.Millisecond) // so that the client is in the middle of its calls
	suspendProcess(t, p)
	require.Equal(t, "1", nextLine(t, lines, "connections "))
}

// replyToHeartbeats replies to the requests with which a client checks the connection.
func replyToHeartbeats(nc net.Conn) {
	defer func() { _ = nc.Close() }()
	replies := map[messages.Command]messages.Command{
		messages.IdentifyClient:   messages.ClientIdentified,
		messages.HeartbeatRequest: messages.HeartbeatResponse,
		messages.Ping:             messages.Pong,
	}
	r := messages.NewReader(nc, 1<<10)
	for {
		f, err := r.Next()
		if err != nil {
			return
		}
		b, _ := messages.AppendFrame(nil, f.ID, nil, messages.Raw(replies[f.Command], nil))
		if _, err := nc.Write(b); err != nil {
			return
		}
	}
}

// The client sends appends of 60 MB and pings at the same time. It must keep its connection. If the machine itself
// pauses for longer than the heartbeat timeout, the test proves nothing and runs again.
func TestHeartbeatsBesideLargeAppends(t *testing.T) {
	testenv.FullLaneOnly(t)
	for range 5 {
		if largeAppends(t) {
			return
		}
	}
	t.Fatal("this machine paused for too long in each of 5 attempts")
}

// largeAppends returns false if the machine has paused, so that the result means nothing.
func largeAppends(t *testing.T) bool {
	t.Helper()
	srv, err := server.Start(server.Config{TCP: "127.0.0.1:0"})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	var dials atomic.Int64
	var log bytes.Buffer // needs no lock, because the handler has one
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := eventstore.Connect(ctx, srv.URL(), countDials(&dials), eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	data := make([]byte, 15<<20)
	for range 2 {
		var events []eventstore.EventData
		for range 4 {
			events = append(events, eventstore.EventData{Type: "large", Data: data})
		}
		p := c.AppendAsync(ctx, stream, eventstore.Any, events)
		require.NoError(t, c.Ping(ctx))
		_, err := p.Wait(ctx)
		require.NoError(t, err)
	}
	require.NoError(t, c.Close())                                                                           // after this nothing writes to the log
	if text := log.String(); strings.Contains(text, "stood still") || strings.Contains(text, "suspended") { // logged by package conn
		t.Log("this machine paused:\n" + log.String())
		return false
	}
	require.EqualValues(t, 1, dials.Load(), log.String())
	return true
}
