package main

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// startDev starts the command dev on a free port. stop closes its standard input, requires it to exit with 0, and
// returns the rest of its output.
func startDev(t *testing.T, args ...string) (lines func() string, stop func() string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	cmd := exec.CommandContext(ctx, executable, append([]string{"dev", "--port", "0", "--exit-with-stdin"}, args...)...)
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait()
	})
	output := bufio.NewReader(stdout)
	lines = func() string {
		line, err := output.ReadString('\n')
		require.NoError(t, err)
		return strings.TrimSuffix(line, "\n")
	}
	return lines, func() string {
		require.NoError(t, stdin.Close())
		rest, err := io.ReadAll(output)
		require.NoError(t, err)
		require.NoError(t, cmd.Wait(), "%s", rest)
		return string(rest)
	}
}

// tcpTarget returns the connection string in the line that eventstore dev prints to standard error.
func tcpTarget(t *testing.T, line string) string {
	t.Helper()
	require.Regexp(t, `^TCP: (tcp|tls)://`, line)
	return strings.TrimPrefix(line, "TCP: ")
}

func TestDevPrintsItsConnectionStrings(t *testing.T) {
	t.Parallel()
	line, stop := startDev(t)
	target := line()
	require.Regexp(t, `^kurrentdb://127\.0\.0\.1:\d+\?tls=false$`, target)
	code, _, stderr := runWith(t, `{"owner":"Zoë"}`, "append", "account-7", "--connect", target)
	require.Zero(t, code, stderr)
	_, stdout, _ := runProgram(t, "read", "account-7", "--connect", target)
	require.Contains(t, stdout, "Zoë")

	parsed, err := eventstore.ParseTarget(target)
	require.NoError(t, err)
	require.Contains(t, get(t, "http://"+parsed.Addr+"/info"), `"26.1.0"`)
	_, stdout, _ = runProgram(t, "read", "account-7", "--connect", tcpTarget(t, line()))
	require.Contains(t, stdout, "Zoë")
	require.Empty(t, stop())
}

func TestDevWithTLSAndFaults(t *testing.T) {
	temp := t.TempDir() + "/tëmp & co"
	require.NoError(t, os.Mkdir(temp, 0o700))
	for _, name := range []string{"TMPDIR", "TMP"} {
		t.Setenv(name, temp)
	}
	line, stop := startDev(t, "--tls", "--faults")
	target, routes := line(), line()
	require.Regexp(t, `^kurrentdb://admin:changeit@localhost:\d+\?tls=true&tlsCAFile=.*tëmp %26 co.*ca\.pem$`, target)
	code, _, stderr := runWith(t, "{}", "append", "account-7", "--connect", target)
	require.Zero(t, code, stderr)

	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, routes+"/reset", http.NoBody)
	require.NoError(t, err)
	reply, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, reply.Body.Close())
	require.Equal(t, http.StatusOK, reply.StatusCode)
	code, _, stderr = runWith(t, "{}", "append", "account-7", "--expected", "none", "--connect", tcpTarget(t, line()))
	require.Zero(t, code, stderr)
	require.Contains(t, get(t, routes), `{"connectionString":`+strconv.Quote(target)+`,"leader":0,"nodes":[{"id":0,"address":"127.0.0.1:`)

	require.Empty(t, stop())
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestDevKeepsEventsInADirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, expected := range []string{"none", "0"} {
		line, stop := startDev(t, "--db", dir)
		code, _, stderr := runWith(t, "{}", "append", "account-7", "--expected", expected, "--connect", line())
		require.Zero(t, code, stderr)
		tcpTarget(t, line())
		require.Empty(t, stop())
	}
}

func TestDevShowsThePageOnATerminal(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{}, {"--tls"}} {
		ctx, cancel := context.WithCancel(t.Context())
		hints, stderr := io.Pipe()
		code := make(chan int, 1)
		go func() {
			code <- run(ctx, append([]string{"dev", "--port", "0"}, args...), stdio{out: io.Discard, err: stderr, errTerminal: true})
			_ = stderr.Close()
		}()
		hint, err := bufio.NewReader(hints).ReadString('\n')
		require.NoError(t, err)
		url, found := strings.CutPrefix(strings.TrimSpace(hint), "Web UI: ")
		require.True(t, found, hint)
		if len(args) > 0 {
			requirePage(t, url, nil)
		} else { // without a login
			call := openPage(t, url, nil)
			require.Contains(t, call("GET", "streams", "none", ""), `"streams":[`)
			require.Contains(t, call("GET", "groups", "none", ""), `"groups":[]`)
		}
		cancel()
		require.Zero(t, <-code)
	}
}

// The parent has stopped reading the log, but keeps the pipe open.
func TestDevExitsAlthoughItsLogIsBlocked(t *testing.T) {
	t.Parallel()
	unread, log := io.Pipe()
	defer func() { require.NoError(t, unread.Close()) }()
	args := strings.Fields("dev --port 0 --exit-with-stdin --log text")
	require.Zero(t, run(t.Context(), args, stdio{in: strings.NewReader(""), out: io.Discard, err: log}))
}

func TestDevRemovesItsCertificateAfterItsParentHasDied(t *testing.T) {
	t.Parallel()
	temp := t.TempDir()
	cmd := exec.CommandContext(t.Context(), executable, strings.Fields("dev --port 0 --tls --exit-with-stdin --log text")...)
	closed, output, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, closed.Close())
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "TMPDIR="+temp, "TMP="+temp), output, output
	require.Error(t, cmd.Run(), "it cannot print its connection string")
	require.NoError(t, output.Close())
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestDevRejectsWrongFlags(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--port 65530 --cluster 3": "--port must be between 0 and 65515, got 65530",
		"--cluster 10":             "--cluster must be between 1 and 9",
		"--cluster 3 --db x":       "a cluster keeps its events in memory",
		"--faults --db x":          "/reset route would delete the stored events",
		"--faults-port 2100":       "--faults-port requires --faults",
		"--dialect 5.0":            "do not support gRPC",
		"--dialect new":            "--dialect",
	} {
		var stderr strings.Builder
		require.Equal(t, exitUsage, run(t.Context(), strings.Fields("dev "+args), stdio{out: io.Discard, err: &stderr}), args)
		require.Contains(t, stderr.String(), want)
	}
}
