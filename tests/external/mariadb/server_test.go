//go:build linux

package mariadb

import (
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	"github.com/goeventstore/eventstore/internal/testkit/manual"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const (
	page        = "how-to/other-databases.md"
	hangTimeout = 90 * time.Second // only ends a test that hangs
)

// server is MariaDB on loopback. It keeps its port and its data when it starts again.
type server struct {
	t               *testing.T
	program, folder string
	address         string
	cmd             *exec.Cmd
	databases       int
}

func runServer(t *testing.T) *server {
	t.Helper()
	testenv.FullLaneOnly(t)
	program, err := exec.LookPath("mariadbd")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/mariadbd")
	}
	if err != nil {
		testenv.Missing(t, fmt.Errorf("install MariaDB, such as Debian's package mariadb-server: %w", err))
	}
	s := &server{t: t, program: program, folder: t.TempDir(), address: freeport.Address(t)}
	out, err := exec.CommandContext(t.Context(), "mariadb-install-db", s.flags("--skip-test-db")...).CombinedOutput()
	require.NoError(t, err, string(out))
	s.start()
	t.Cleanup(s.kill)
	return s
}

// flags returns the flags that the installation and the server share, followed by more.
func (s *server) flags(more ...string) []string {
	self, err := user.Current()
	require.NoError(s.t, err)
	return append([]string{
		"--no-defaults", "--user=" + self.Username, "--datadir=" + filepath.Join(s.folder, "data"), "--innodb-log-file-size=8M",
	}, more...)
}

// start returns when the server answers.
func (s *server) start() {
	host, port, err := net.SplitHostPort(s.address)
	require.NoError(s.t, err)
	log := filepath.Join(s.folder, "log")
	flags := s.flags("--bind-address="+host, "--port="+port, "--socket=socket", "--skip-grant-tables", "--log-error="+log)
	s.cmd = exec.Command(s.program, flags...) //nolint:noctx // kill ends it, after the test has closed its connections
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(s.t, s.cmd.Start())
	db := open(s.t, s.source(""))
	for end := time.Now().Add(hangTimeout); db.PingContext(s.t.Context()) != nil; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			text, _ := os.ReadFile(log)
			s.t.Fatalf("MariaDB has not started:\n%s", text)
		}
	}
}

func (s *server) kill() {
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
}

// source returns the connection string of the manual, for a database of this server.
func (s *server) source(database string) string {
	_, settings, _ := strings.Cut(strings.TrimSpace(manual.Code(s.t, page, "wait_timeout=")), "?")
	return fmt.Sprintf("root@tcp(%s)/%s?%s", s.address, database, settings)
}

// newDatabase creates a database with the tables of the manual, and returns its connection string.
func (s *server) newDatabase(t *testing.T) string {
	t.Helper()
	s.databases++
	name := fmt.Sprint("test", s.databases)
	execute(t, open(t, s.source("")), "CREATE DATABASE "+name)
	execute(t, open(t, s.source(name)+"&multiStatements=true"), manual.Code(t, page, "CREATE TABLE checkpoints"))
	return s.source(name)
}

func open(t *testing.T, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open("mysql", source)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // the server may be down
	return db
}

func execute(t *testing.T, db *sql.DB, statement string, args ...any) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), statement, args...)
	require.NoError(t, err)
}
