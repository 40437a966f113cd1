package redissnapshots_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is a Redis server that listens on a socket in its own directory.
type server struct {
	folder string
	pid    int
	stop   func() // kills it
}

// start starts Redis without keys. If it is not installed, the test is skipped, or fails in CI.
func start(t *testing.T) *server {
	t.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil {
		testenv.Missing(t, errors.New("Redis is not installed: install the Debian package redis-server, or put redis-server into PATH"))
	}
	folder, err := os.MkdirTemp("", "redis") //nolint:usetesting // the path of a socket must be short
	require.NoError(t, err)
	s := &server{folder: folder, stop: func() {}}
	t.Cleanup(func() {
		s.stop()
		require.NoError(t, os.RemoveAll(folder))
	})
	s.run(t)
	return s
}

// run starts the server with the keys that it had before, and returns when it answers.
func (s *server) run(t *testing.T) {
	t.Helper()
	// The shell kills the server when its standard input ends. This also happens when the test is killed.
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "/bin/sh", "-c", `"$@" >/dev/null & echo $!; read -r _; kill -9 $!; wait $!`, "sh",
		"redis-server", "--port", "0", "--unixsocket", s.socket(), "--dir", s.folder, "--appendonly", "yes", "--appendfsync", "always", "--save", "")
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	s.stop = func() {
		s.stop = func() {}
		_ = in.Close()
		_ = cmd.Wait()
	}
	_, err = fmt.Fscanln(out, &s.pid)
	require.NoError(t, err)
	client := s.client(t, nil)
	require.Eventually(t, func() bool { return client.Ping(t.Context()).Err() == nil }, time.Minute, 10*time.Millisecond)
}

func (s *server) socket() string { return filepath.Join(s.folder, "socket") }

// client returns a client of another process.
func (s *server) client(t *testing.T, options *redis.Options) *redis.Client {
	t.Helper()
	if options == nil {
		options = &redis.Options{}
	}
	options.ReadTimeout, options.DialTimeout = time.Minute, time.Minute // a busy machine can miss the defaults
	options.Network, options.Addr = "unix", s.socket()
	client := redis.NewClient(options)
	t.Cleanup(func() { _ = client.Close() })
	return client
}
