package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// executable is the path of the test program. With the variable asCommand, it is the command.
var executable string

const asCommand = "GOEVENTSTORE_TEST_AS_COMMAND"

func TestMain(m *testing.M) {
	if os.Getenv(asCommand) != "" && !slices.Contains(os.Args, "-test.fuzzworker") { // go test -fuzz starts processes too
		main()
	}
	var err error
	executable, err = os.Executable()
	// The processes that tests start inherit these. With the race detector, each would wait a second at its end.
	err = errors.Join(err, os.Setenv(asCommand, "1"), os.Setenv("GORACE", os.Getenv("GORACE")+" atexit_sleep_ms=0"))
	// No test may use the default context of the person who runs it.
	settings, failed := os.MkdirTemp("", "eventstore-settings-")
	if err = errors.Join(err, failed, os.Setenv("XDG_CONFIG_HOME", settings)); err != nil {
		panic(err)
	}
	// If the tests are a background job, their processes would otherwise inherit SIGINT as ignored, and not die of it.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	// Most tests wait for a server or a process, so more of them can run than there are cores. The command line overrides this.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	m.Run()
	_ = os.RemoveAll(settings)
}

// process is a running program.
type process struct {
	cmd       *exec.Cmd
	tcp, http string         // the URLs that it has printed
	lines     *bufio.Scanner // the lines after them
	stderr    *bytes.Buffer
}

// start starts the program and waits until it has printed its URLs. The program is killed at the end of the test, or
// after a minute.
func start(t *testing.T, args ...string) *process {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	p := &process{cmd: exec.CommandContext(ctx, executable, append([]string{"serve"}, args...)...), stderr: new(bytes.Buffer)}
	p.cmd.Stderr = p.stderr
	stdout, err := p.cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, p.cmd.Start())
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		_ = p.cmd.Wait()
	})
	p.lines = bufio.NewScanner(stdout)
	for _, url := range []*string{&p.tcp, &p.http} {
		if !p.lines.Scan() {
			_ = p.cmd.Wait() // then stderr is complete
			require.Fail(t, "the program has ended", p.stderr.String())
		}
		*url = p.lines.Text()
	}
	return p
}

// stop requires a clean end after SIGTERM. Windows has no such signal, so there it kills the program.
func (p *process) stop(t *testing.T) {
	t.Helper()
	if runtime.GOOS == "windows" {
		p.end(t, os.Kill)
		return
	}
	require.Zero(t, p.end(t, syscall.SIGTERM))
}

// end sends a signal and waits for the exit code.
func (p *process) end(t *testing.T, signal os.Signal) int {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(signal))
	_ = p.cmd.Wait()
	return p.cmd.ProcessState.ExitCode()
}

// runProgram runs the program to its end.
func runProgram(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	return runWith(t, "", args...)
}

// runWith runs the program to its end in this process, with a string as its standard input.
func runWith(t *testing.T, stdin string, args ...string) (int, string, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var stdout, stderr locked.Text
	code := run(ctx, args, stdio{in: strings.NewReader(stdin), out: &stdout, err: &stderr})
	require.NoError(t, ctx.Err())
	return code, stdout.String(), stderr.String()
}

func TestServe(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no SIGTERM")
	}
	for _, signal := range []os.Signal{syscall.SIGTERM, os.Interrupt} {
		t.Run(signal.String(), func(t *testing.T) {
			p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--projections", "system")
			require.Regexp(t, `^tcp://127\.0\.0\.1:\d+$`, p.tcp)
			require.Regexp(t, `^http://127\.0\.0\.1:\d+$`, p.http)

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c, err := eventstore.Connect(ctx, strings.Replace(p.tcp, "tcp://", "tcp://admin:changeit@", 1))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			_, err = c.Append(ctx, "a", eventstore.NoStream, []eventstore.EventData{{Type: "t", Data: []byte("data")}})
			require.NoError(t, err)
			e, err := c.ReadEvent(ctx, "a", eventstore.Start)
			require.NoError(t, err)
			require.Equal(t, "data", string(e.Event.Data))
			require.Eventually(t, func() bool { // --projections
				e, err := c.ReadEvent(ctx, "$et-t", eventstore.Start)
				return err == nil && e.Event.Stream == "a" && string(e.Link.Data) == "0@a"
			}, time.Minute, time.Millisecond)
			require.Contains(t, pinged(t, p.http), "Ping request successfully handled")

			// The server ends although a client and an HTTP connection are open.
			require.Zero(t, p.end(t, signal))
			require.Contains(t, p.stderr.String(), "level=INFO msg=\"server started\" url="+p.tcp)
			require.Contains(t, p.stderr.String(), "level=INFO msg=\"server closed\" url="+p.tcp)
			require.NotContains(t, p.stderr.String(), "level=ERROR")
		})
	}
}

// A second process finds the events that the first one has stored. It cannot start while the first one runs.
func TestServeADirectory(t *testing.T) {
	t.Parallel()
	args := []string{"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--db", t.TempDir()}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for n := range int64(2) {
		p := start(t, args...)
		c, err := eventstore.Connect(ctx, strings.Replace(p.tcp, "tcp://", "tcp://admin:changeit@", 1))
		require.NoError(t, err)
		_, err = c.Append(ctx, "a", eventstore.ExpectedVersion(n-1), []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		require.NoError(t, c.Close())
		if n < testenv.ByLane[int64](1, 2) { // it waits a second for the directory
			code, _, stderr := runProgram(t, append([]string{"serve"}, args...)...)
			require.Equal(t, exitFailed, code)
			require.Contains(t, stderr, "is already in use")
		}
		p.stop(t)
	}
}

func pinged(t *testing.T, url string) string {
	t.Helper()
	return get(t, url+"/ping")
}

func get(t *testing.T, url string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	reply, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer func() { require.NoError(t, reply.Body.Close()) }()
	require.Equal(t, http.StatusOK, reply.StatusCode)
	body, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	return string(body)
}

func TestAddressInUse(t *testing.T) {
	t.Parallel()
	taken, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, taken.Close()) }()
	addr := taken.Addr().String()
	for _, args := range [][]string{
		{"--tcp", addr, "--http", "127.0.0.1:0"},
		{"--tcp", "127.0.0.1:0", "--http", addr},
	} {
		code, stdout, stderr := runProgram(t, append([]string{"serve"}, args...)...)
		require.Equal(t, exitFailed, code)
		require.Empty(t, stdout)
		require.Contains(t, stderr, addr)
		require.Contains(t, stderr, "bind: ") // each system has its own words for the cause
		require.Contains(t, stderr, "another server may be using that address")
	}
}

func TestWrongCommandLines(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ args, want string }{
		{"server", "unexpected argument server"},
		{"serve --tls", "unknown flag --tls"},
		{"serve more", "unexpected argument more"},
		{"ping tcp://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"append tcp://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"append TLS://admin:s3cret@node account-1", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"read ConnectTo=tcp://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"tail kdb+discover://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"tail esdb://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect kurrentdb://user:password@host:2113 or --connect tcp://user:password@host:1113\n"},
		{"backup http://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect http://user:password@host:2113\n"},
		{"backup file http://admin:s3cret@node", "eventstore: pass a connection string with --connect, as in --connect http://user:password@host:2113\n"},
		{"serve --tcp", "--tcp"},
		{"serve --tcp 1113", `--tcp: "1113" is not HOST:PORT`},
		{"serve --tcp 127.0.0.1:port", `got "port"`},
		{"serve --tcp 127.0.0.1:65536", "a number from 0 to 65535"},
		{"serve --tcp :1113", `--tcp: other machines can connect to ":1113"`},
		{"serve --http 0.0.0.0:2113", `--http: other machines can connect to "0.0.0.0:2113"`},
		{"serve --http example.org:2113", "this server has the default passwords and no TLS"},
		{"serve --http example.org:2113 --db x", "this server has no TLS: use an address such as 127.0.0.1:2113, or allow it with --insecure"},
		{"serve --tls-cert c --tls-key k --secure 0.0.0.0:1115", "this server has the default passwords: use"},
		{"serve --tls-cert c --tls-key k --tcp 0.0.0.0:1113 --db x", `--tcp: other machines can connect to "0.0.0.0:1113"`},
		{"serve --tls-cert c", "--tls-cert and --tls-key must be used together"},
		{"serve --tls-key k", "--tls-cert and --tls-key must be used together"},
		{"serve --secure 127.0.0.1:0", "--secure requires --tls-cert"},
		{"serve --dialect 20.10", "--dialect 20.10 uses TLS on every port"},
		{"serve --dialect 20.10 --tls-cert c --tls-key k --secure 127.0.0.1:0", "--tcp already uses TLS"},
		{"serve --dialect 6", `--dialect: unknown dialect "6": use one of 3.9.3, `},
		{"read", "expected \"<stream>\""},
		{"read s --from here", `an age such as 15m, start or end, got "here"`},
		{"read s --from tcp://admin:s3c/r@t@node", `got "tcp://admin:..."`},
		{"serve --tcp tls://admin:s3cret@node:1113", "tls://admin:...@node"},
		{"serve --db d tcp://admin:s3cret@node", "eventstore: pass a connection string with --connect"},
		{"read s --count=-1", "--count must not be negative, got -1"},
		{"tail s -n 0", "--count must be at least 1, got 0"},
		{"append s --expected=-1", "--expected must be any, none, exists or an event number"},
		{"ping --connect http://127.0.0.1", "--connect: "},
		{"serve --cluster 3 --advertise-http-port 1", "--cluster cannot be used with --advertise-http-port"},
		{"serve --log loud", `--log must be one of "text","json","off"`},
		{"serve --projections all", `--projections must be one of "none","system"`},
	} {
		t.Run(c.args, func(t *testing.T) {
			code, stdout, stderr := runProgram(t, strings.Fields(c.args)...)
			require.Equal(t, exitUsage, code)
			require.Empty(t, stdout)
			require.Contains(t, stderr, c.want)
			require.Equal(t, 1, strings.Count(stderr, "\n"), stderr)
			require.NotContains(t, stderr, "s3c")
		})
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{"--help": "Run a server with", "serve --help": "127.0.0.1:1113", "streams acl --help": "--read"} {
		code, stdout, stderr := runProgram(t, strings.Fields(args)...)
		require.Zero(t, code)
		require.Empty(t, stderr)
		require.Contains(t, stdout, want)
		require.NotRegexp(t, `[^[:ascii:]]`, stdout, "kong makes a typographic quote of two apostrophes")
	}
}

func TestTheHelpOfACommandIsTheSameWithoutTheOthers(t *testing.T) {
	t.Parallel()
	for _, command := range kong.Must(new(commandLine)).Model.Children {
		if command.Hidden || command.Name == "help" {
			continue
		}
		require.Len(t, kong.Must(new(commandLine), skipOtherCommands([]string{command.Name})).Model.Children, 1, command.Name)
		require.Equal(t, succeed(t, "", "help", command.Name), succeed(t, "", command.Name, "--help"))
	}
}

func TestEachCommandHasAGroupInTheHelp(t *testing.T) {
	t.Parallel()
	var stdout bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"--help"}, stdio{out: &stdout, err: io.Discard}))
	for _, command := range kong.Must(new(commandLine)).Model.Children {
		require.NotNil(t, command.Group, command.Name)
		if !command.Hidden {
			require.Regexp(t, `\n`+command.Group.Title+`\n(  .*\n)*  `+command.Name+` `, stdout.String())
		}
	}
	require.Regexp(t, `\n  page +Serve a web UI`, stdout.String())
}

func TestAddressesOfThisMachine(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "127.9.9.9", "localhost", "LOCALHOST", "::1"} {
		require.True(t, isLocal(host), host)
	}
	for _, host := range []string{"", "0.0.0.0", "::", "192.0.2.1", "localhost.example"} {
		require.False(t, isLocal(host), host)
	}
}
