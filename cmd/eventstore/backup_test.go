package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// A backup of a running server is the log of another server.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--db", filepath.Join(t.TempDir(), "db"))
	connect := func(url string) string { return strings.Replace(url, "://", "://admin:changeit@", 1) }
	code, _, stderr := runWith(t, `{"owner":"ada"}`, "append", "account-1", "--connect", connect(p.tcp))
	require.Zero(t, code, stderr)

	restored := t.TempDir()
	file := filepath.Join(restored, "eventstore.db")
	args := []string{"backup", file, "--connect", connect(p.http)}
	code, _, stderr = runProgram(t, "backup", filepath.Join(t.TempDir(), "second.db"),
		"--connect", strings.Replace(connect(p.http), "http", "kurrentdb", 1)+"?tls=false")
	require.Zero(t, code, stderr)
	code, stdout, stderr := runProgram(t, args...)
	require.Zero(t, code, stderr)
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Contains(t, stdout, `"bytes":`)
	code, _, stderr = runProgram(t, args...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, file+" already exists")
	again, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, info, again)

	code, _, stderr = runProgram(t, "backup", file+"2", "--connect", strings.Replace(p.http, "://", "://admin:wrong@", 1))
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, `the server rejected the user "admin"`)
	require.NotContains(t, stderr, "wrong")
	code, _, stderr = runProgram(t, "backup", file+"2", "--connect", "http://127.0.0.1:1:1")
	require.Equal(t, exitUsage, code)
	require.Contains(t, stderr, "--connect")
	files, err := os.ReadDir(restored)
	require.NoError(t, err)
	require.Len(t, files, 1, "failed backups leave nothing")

	p = start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--db", restored)
	code, stdout, stderr = runProgram(t, "read", "account-1", "--connect", connect(p.tcp))
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, `{"owner":"ada"}`)
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait() // then stderr is complete
	require.NotContains(t, p.stderr.String(), "created a new one")
}

// A server whose log is removed ends with an error. The next one says that it has made a new log.
func TestServeARemovedDirectory(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows does not remove open files")
	}
	dir := filepath.Join(t.TempDir(), "db")
	args := []string{"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--db", dir}
	p := start(t, args...)
	require.NoError(t, os.RemoveAll(dir))
	require.Error(t, p.cmd.Wait())
	require.Equal(t, exitFailed, p.cmd.ProcessState.ExitCode())
	require.Contains(t, p.stderr.String(), "eventstore: "+filepath.Join(dir, "eventstore.db")+": the file was removed or replaced")

	p = start(t, args...)
	require.Zero(t, p.end(t, syscall.SIGTERM))
	require.Contains(t, p.stderr.String(), "no database found, created a new one")
	require.Contains(t, p.stderr.String(), dir)
}

// The error about a damaged log names the file and the command that saves the events that can be read.
func TestSalvageADamagedLog(t *testing.T) {
	t.Parallel()
	dir, saved := filepath.Join(t.TempDir(), "db"), filepath.Join(t.TempDir(), "saved")
	serve := func(dir string) []string {
		return []string{"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--db", dir}
	}
	p := start(t, serve(dir)...)
	target := func() string { return strings.Replace(p.tcp, "://", "://admin:changeit@", 1) }
	for _, word := range []string{"first", "second", "third"} {
		code, _, stderr := runWith(t, `{"a":"`+word+`"}`, "append", "s", "--connect", target())
		require.Zero(t, code, stderr)
	}
	p.stop(t)
	path := filepath.Join(dir, "eventstore.db")
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, bytes.ReplaceAll(file, []byte("second"), []byte("Second")), 0o600))

	code, _, stderr := runProgram(t, append([]string{"serve"}, serve(dir)...)...)
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, path+": the file is damaged: checksum mismatch in the records starting at position C:")
	require.Contains(t, stderr, "eventstore salvage --db "+strconv.Quote(dir)+" --to NEW_DIR")

	code, stdout, stderr := runProgram(t, "salvage", "--db", dir, "--to", saved)
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "have a checksum mismatch")
	require.Contains(t, stdout, `{"stream":"s","firstLost":1,"lastLost":1}`)
	code, _, stderr = runProgram(t, "salvage", "--db", dir, "--to", saved)
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "already contains a database")
	p = start(t, serve(saved)...)
	code, stdout, stderr = runProgram(t, "read", "s", "--connect", target())
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "first")
	require.Contains(t, stdout, "third")
	require.Equal(t, 2, strings.Count(stdout, "\n"))
	code, _, stderr = runProgram(t, "salvage", "--db", saved, "--to", saved+"2")
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "is already in use")
}

func TestABackupIsADatabase(t *testing.T) {
	t.Parallel()
	s, err := server.Start(server.Config{DB: t.TempDir()})
	require.NoError(t, err)
	var whole bytes.Buffer
	require.NoError(t, errors.Join(s.Backup(t.Context(), &whole), s.Close()))
	const ok = "HTTP/1.1 200 OK\r\n\r\n"
	for _, c := range []struct {
		reply, want string
		stalls      bool
	}{
		{ok + "<html>Please sign in</html>", `not a database (it starts with "<html>Please`, false},
		{ok, "not a database", false},
		{ok + whole.String()[:whole.Len()-1], "the backup is incomplete", false},
		{ok + whole.String() + "x", "the backup is incomplete", false},
		{"", "no data received from the server for 7s", true},
		{ok + whole.String()[:100], "no data received from the server for 7s", true},
		{"HTTP/1.1 502 Bad Gateway\r\n\r\nno", "502 Bad Gateway", false},
		{"HTTP/1.1 502 Bad Gateway\r\n\r\nno", "no data received from the server for 7s", true},
	} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			b := backup{File: filepath.Join(dir, "backup.db")}
			b.Connect = "http://admin:changeit@127.0.0.1"
			require.NoError(t, b.check())
			b.dial = func(context.Context, string, string) (net.Conn, error) {
				near, far := net.Pipe()
				go func() {
					_, _ = http.ReadRequest(bufio.NewReader(far))
					_, _ = io.WriteString(far, c.reply)
					if !c.stalls {
						_ = far.Close()
					}
				}()
				return near, nil
			}
			require.ErrorContains(t, b.Run(t.Context(), stdio{}), c.want)
		})
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}
}

func TestABackupReachesAServerByItsName(t *testing.T) {
	srv, err := server.Start(server.Config{HTTP: "127.0.0.1:0", DB: t.TempDir()})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	var b backup
	b.Connect = "http://admin:changeit@db.test:2113"
	require.NoError(t, b.check())
	b.dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(srv.HTTPURL(), "http://"))
	}
	size, err := b.download(t.Context(), stdio{}, io.Discard)
	require.NoError(t, err)
	require.Positive(t, size)
}
