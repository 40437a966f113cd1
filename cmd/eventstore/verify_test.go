package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// followUntil runs copy --follow, calls f when it has caught up, and then interrupts it. It returns the exit code, and the
// standard error from then on.
func followUntil(t *testing.T, from, to string, f func()) (code int, stderr string) {
	t.Helper()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	r, w := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, []string{"copy", "--all", "--follow", "--connect", from, "--to", to}, stdio{out: io.Discard, err: w})
		_ = w.Close()
	}()
	lines := bufio.NewReader(r)
	for line := ""; !strings.Contains(line, "has caught up"); {
		before := line
		var err error
		line, err = lines.ReadString('\n')
		require.NoError(t, err, before)
	}
	f()
	interrupt()
	rest, err := io.ReadAll(lines)
	require.NoError(t, err)
	return <-ended, string(rest)
}

// keptPort returns a Listen function whose listeners share one port, which stays open until the test ends. If a server
// released its port for a restart, another socket could get it, or a process that another test is starting could still hold it.
func keptPort(t *testing.T) func(network, addr string) (net.Listener, error) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return func(string, string) (net.Listener, error) { return keptListener{l}, l.SetDeadline(time.Time{}) }
}

// keptListener only stops accepting when it is closed.
type keptListener struct{ *net.TCPListener }

func (l keptListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }

func (l keptListener) Accept() (net.Conn, error) {
	c, err := l.TCPListener.Accept()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, net.ErrClosed
	}
	return c, err
}

func TestFollowFailsIfTheTargetHasRestartedEmpty(t *testing.T) {
	t.Parallel()
	from := target(t)
	succeed(t, "1\n", "append", "account-1", "--connect="+from)
	cfg := server.Config{HTTP: server.Off, Listen: keptPort(t)}
	to, err := server.Start(cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, to.Close()) }()
	code, stderr := followUntil(t, from, to.AdminURL(), func() {
		require.NoError(t, to.Close())
		to, err = server.Start(cfg)
		require.NoError(t, err)
	})
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, `stream "account-1": it is missing from the target`)
}

func TestFollowFailsIfOthersChangeTheTarget(t *testing.T) {
	t.Parallel()
	from, to := target(t), target(t)
	succeed(t, "1\n", "append", "account-1", "--connect="+from)
	code, stderr := followUntil(t, from, to, func() {
		succeed(t, "2\n", "append", "account-1", "--connect="+to)
	})
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, `stream "account-1": the target has additional events`)
	require.Contains(t, stderr, "run the copy again")
}

func TestACopyReportsWritersThatAreRunning(t *testing.T) {
	t.Parallel()
	from, to := target(t), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	succeed(t, "1\n", "append", "account-1", "--connect="+from)
	writer, err := eventstore.Connect(t.Context(), from)
	require.NoError(t, err)
	defer func() { require.NoError(t, writer.Close()) }()
	defer to.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.WriteEvents { // so each round leaves an event behind
			_, err := writer.AppendOne(t.Context(), "account-1", eventstore.Any, eventstore.JSONEvent("late", 1))
			assert.NoError(t, err)
		}
		return eventstoretest.Pass
	})()

	code, _, stderr := runWith(t, "", "copy", "--all", "--connect", from, "--to", to.URL())
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, `Note: streams have changed in the source since they were copied`)

	code, stderr = followUntil(t, from, to.URL(), func() {})
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "the writers were not stopped")
}
