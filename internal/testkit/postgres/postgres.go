// Package postgres starts PostgreSQL for tests and benchmarks. It needs postgres, in PATH or where Debian installs it.
// It has no driver, so every module can use it.
package postgres

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Server is a PostgreSQL server. It has its own directory, and listens only on a socket in that directory.
type Server struct {
	programs   string // the directory with the programs of PostgreSQL
	folder     string
	settings   []string
	attributes *syscall.SysProcAttr
	cmd        *exec.Cmd
	in         io.Closer // ends the server when it is closed, also when this process ends
}

// Need skips the test if PostgreSQL is not installed. The variable testenv.Postgres overrides that: with 0 the test is always
// skipped, and with 1 it fails without PostgreSQL.
func Need(tb testing.TB) {
	tb.Helper()
	wanted := testenv.Postgres.Get()
	if wanted == "0" {
		tb.Skipf("NOT TESTED: %s is 0", testenv.Postgres)
	}
	_, err := programs()
	switch {
	case err == nil:
	case wanted == "":
		tb.Skipf("NOT TESTED: %v", err)
	default:
		tb.Fatal(err)
	}
}

// Run starts a server that ends with the test. It calls Need first.
func Run(tb testing.TB) *Server {
	tb.Helper()
	Need(tb)
	s, err := Start()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Stop(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// Start starts a server with the empty database postgres, and returns when it accepts connections. Settings such as
// "fsync=on" replace those for tests.
func Start(settings ...string) (*Server, error) {
	return create(func(s *Server) error {
		s.settings = settings
		return s.run("initdb", "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
	})
}

// Replica starts a read-only standby with the data that s has now. It receives no later commits, like a replica whose
// replication has stalled.
func (s *Server) Replica() (*Server, error) {
	return create(func(replica *Server) error {
		err := replica.run("pg_basebackup", "-D", "data", "-d", s.Source("postgres"), "--checkpoint=fast", "--no-sync", "--no-manifest")
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(replica.folder, "data", "standby.signal"), nil, 0o644) // #nosec G306 -- the server can run as another user
	})
}

// Promote turns a replica into a primary, and returns when it accepts writes.
func (s *Server) Promote() error { return s.run("pg_ctl", "promote", "-D", "data", "--wait") }

// create starts a server in a new directory, after fill has created its data there.
func create(fill func(*Server) error) (_ *Server, err error) {
	s := new(Server)
	s.programs, err = programs()
	if err != nil {
		return nil, err
	}
	s.folder, err = os.MkdirTemp("", "pg") // short, because the path of a socket is limited
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(s.folder))
		}
	}()
	s.attributes, err = attributes(s.folder)
	if err != nil {
		return nil, err
	}
	if err := fill(s); err != nil {
		return nil, err
	}
	return s, s.start()
}

// Source returns the connection string of a database of the server, as pairs of keys and values.
func (s *Server) Source(database string) string {
	return fmt.Sprintf("host=%s port=5432 user=postgres dbname=%s sslmode=disable", s.folder, database)
}

// URL returns the URL of a database of the server.
func (s *Server) URL(database string) string {
	return fmt.Sprintf("postgres://postgres@/%s?host=%s&sslmode=disable", database, s.folder)
}

// Socket returns the path of the Unix socket on which the server listens.
func (s *Server) Socket() string { return filepath.Join(s.folder, ".s.PGSQL.5432") }

// Restart stops the server and starts it again. With crash set, the server ends at once, and recovers when it starts.
func (s *Server) Restart(crash bool) error {
	if crash {
		if err := s.crash(); err != nil {
			return err
		}
	}
	if err := s.in.Close(); err != nil {
		return err
	}
	if err := s.cmd.Wait(); err != nil && !crash {
		return err
	}
	return s.start()
}

// Stop stops the server and removes its directory.
func (s *Server) Stop() error {
	return errors.Join(s.in.Close(), s.cmd.Wait(), os.RemoveAll(s.folder))
}

// programs returns the directory of the postgres in PATH, or else that of the newest version that Debian has installed. It does not
// look for initdb, because some packages of the client have that without the server.
func programs() (string, error) {
	if runtime.GOOS == "windows" {
		return "", errors.New("the tests control PostgreSQL with a shell and signals, which Windows lacks")
	}
	if path, err := exec.LookPath("postgres"); err == nil {
		path, err = filepath.EvalSymlinks(path) // the other programs may have no links
		return filepath.Dir(path), err
	}
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if err != nil || len(found) == 0 {
		return "", errors.New("PostgreSQL is not installed: install the Debian package postgresql, or put the program postgres into PATH")
	}
	version := func(path string) int {
		n, _ := strconv.Atoi(strings.Split(path, "/")[4])
		return n
	}
	return filepath.Dir(slices.MaxFunc(found, func(a, b string) int { return version(a) - version(b) })), nil
}

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(context.Background(), name, args...) // #nosec G204 -- a program of PostgreSQL, which Stop ends
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.folder, append(os.Environ(), "LC_ALL=C"), s.attributes
	return cmd
}

// run runs a program of PostgreSQL in the server's directory.
func (s *Server) run(program string, args ...string) error {
	out, err := s.command(filepath.Join(s.programs, program), args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}

// start returns when PostgreSQL accepts connections.
func (s *Server) start() error {
	// The shell ends the server when its standard input ends. This also happens when this process is killed. The shell
	// closes its own copy of the log, so that the log ends when the server cannot start.
	s.cmd = s.command("/bin/sh", "-c", `"$@" & exec 2>&-; read -r _; kill -INT $!; wait $!`, "sh",
		filepath.Join(s.programs, "postgres"), "-D", "data", "-k", s.folder, "-p", "5432", "-c", "listen_addresses=", "-c", "fsync=off",
		"-c", "max_connections=200", "-c", "lc_messages=C")
	for _, setting := range s.settings {
		s.cmd.Args = append(s.cmd.Args, "-c", setting)
	}
	log, err := s.cmd.StderrPipe()
	if err != nil {
		return err
	}
	in, err := s.cmd.StdinPipe()
	if err != nil {
		return err
	}
	s.in = in
	if err := s.cmd.Start(); err != nil {
		return err
	}
	guard := time.AfterFunc(time.Minute, func() { _ = in.Close() })
	defer guard.Stop()
	var said []string
	for lines := bufio.NewScanner(log); lines.Scan(); {
		said = append(said, lines.Text())
		if strings.Contains(lines.Text(), "database system is ready to accept") { // a replica adds "read-only"
			go func() { _, _ = io.Copy(io.Discard, log) }() // ends with the server
			return nil
		}
	}
	_ = in.Close()
	return errors.Join(fmt.Errorf("postgres has ended:\n%s", strings.Join(said, "\n")), s.cmd.Wait())
}

// crash ends the server without a checkpoint.
func (s *Server) crash() error {
	text, err := os.ReadFile(filepath.Join(s.folder, "data", "postmaster.pid"))
	if err != nil {
		return err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(line)
	if err != nil {
		return err
	}
	process, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	return errors.Join(process.Signal(syscall.SIGQUIT), process.Release())
}
