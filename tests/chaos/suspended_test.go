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
	"os/signal"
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

// awaitIncrease waits until a counter has grown.
func awaitIncrease(t *testing.T, counter *atomic.Int64, what string) {
	t.Helper()
	before := counter.Load()
	require.Eventually(t, func() bool { return counter.Load() > before }, time.Minute, time.Millisecond, what)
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
	var dials, appends atomic.Int64
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := eventstore.Connect(ctx, nextLine(t, lines, "serves "), countDials(&dials),
		eventstore.WithHeartbeat(100*time.Millisecond, 400*time.Millisecond), eventstore.WithMaxAttempts(1000)) // a busy machine causes more attempts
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
			appends.Add(1)
		}
		appended <- nil
	}()
	awaitIncrease(t, &appends, "an append")
	require.NoError(t, p.Process.Signal(syscall.SIGSTOP))
	awaitIncrease(t, &dials, "a new connection")
	require.NoError(t, p.Process.Signal(syscall.SIGCONT))
	awaitIncrease(t, &appends, "an append after the suspension")
	enough.Store(true)
	require.NoError(t, <-appended)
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
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	fmt.Println("\nconnected")
	for len(continued) == 0 {
		require.NoError(t, c.Ping(t.Context()))
	}
	for range 10 {
		require.NoError(t, c.Ping(t.Context()))
	}
	fmt.Printf("\nconnections %d\n", dials.Load())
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
	require.NoError(t, p.Process.Signal(syscall.SIGSTOP))
	time.Sleep(5 * time.Second) // longer than the timeout of heartbeats
	require.NoError(t, p.Process.Signal(syscall.SIGCONT))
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
	require.NoError(t, c.Close()) // after this nothing writes to the log
	text := log.String()
	if strings.Contains(text, "process stalled") { // logged by package conn
		t.Log("this machine paused:\n" + text)
		return false
	}
	require.EqualValues(t, 1, dials.Load(), text)
	return true
}
