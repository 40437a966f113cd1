package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

func TestAContextWithAWrongPasswordIsRejected(t *testing.T) {
	t.Parallel()
	overTCP, overGRPC := target(t), strings.TrimPrefix(targetOverGRPC(t, server.Dialect261()), "--connect=")
	for name, to := range map[string]string{"tcp": overTCP, "grpc": overGRPC} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to := strings.Replace(to, ":changeit", "", 1)
			code, _, stderr := runWith(t, "wrong", "context", "add", name, to)
			require.Equal(t, exitFailed, code)
			require.Contains(t, stderr, `rejected the credentials of "admin"`)
			require.NotContains(t, stderr, "wrong")

			succeed(t, "wrong", "context", "add", name, to, "--no-check") // so the first has stored nothing
			succeed(t, "", "context", "delete", name)
		})
	}
}

// never is a dialer for a server that does not answer.
func never(ctx context.Context, _, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAServerThatCannotBeReachedIsOnlyAWarning(t *testing.T) {
	for _, silent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := refusing(t, "tcp://admin:s3cret@127.0.0.1", 0)
			if silent {
				c.dial = never
			}
			var stderr strings.Builder
			startedAt := time.Now()
			require.NoError(t, checkLogin(t.Context(), stdio{err: &stderr}, &c.remote))
			require.LessOrEqual(t, time.Since(startedAt), loginTimeout)
			require.Regexp(t, `^Warning: could not check the credentials: .*127\.0\.0\.1.*\n$`, stderr.String())
			require.NotRegexp(t, "--timeout|s3cret", stderr.String())

			interrupted, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.ErrorIs(t, checkLogin(interrupted, stdio{err: &stderr}, &c.remote), errInterrupted)
		})
	}
}

// The name and the text of the file are a sample of the stored format. Do not change them.
func TestTheFileOfTheDefaultContext(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	unsetenv(t, urlVariable)
	dir := filepath.Join(os.Getenv("XDG_CONFIG_HOME"), "eventstore", "contexts")
	succeed(t, "", "context", "add", "old", "tcp://old:1123")
	succeed(t, "", "context", "use", "old")
	stored, err := os.ReadFile(filepath.Join(dir, "default"))
	require.NoError(t, err)
	require.Equal(t, "old\n", string(stored))
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, files, 2)
	var c connection
	require.NoError(t, c.check())
	require.Equal(t, "old:1123", c.target.Addr)

	// An older release deletes the context, and leaves the default. No command may then go to another server.
	require.NoError(t, os.Remove(filepath.Join(dir, "old.json")))
	require.ErrorContains(t, new(connection).check(), `eventstore context use): no context named "old"`)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "default"), []byte("tcp://other"), 0o600))
	require.ErrorContains(t, new(connection).check(), "does not name a context")

	succeed(t, "", "context", "use", "--none")
	require.NoError(t, c.check())
	require.Equal(t, "127.0.0.1:1113", c.target.Addr)

	t.Setenv("XDG_CONFIG_HOME", "")
	for _, name := range []string{"HOME", "AppData"} {
		t.Setenv(name, "")
	}
	require.NoError(t, new(connection).check(), "a container may have no home folder")
}

// Where file names ignore case, "PROD" names the context prod. Elsewhere it is a context of its own.
func TestDeletingAContextInAnotherCaseLeavesAValidDefault(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	succeed(t, "", "context", "add", "prod", "tcp://prod")
	succeed(t, "", "context", "use", "prod")
	want := ""
	_, err := findContext("PROD")
	if err != nil {
		succeed(t, "", "context", "add", "PROD", "tcp://other")
		want = "prod"
	}
	succeed(t, "", "context", "delete", "PROD")
	chosen, err := defaultContext()
	require.NoError(t, err)
	require.Equal(t, want, chosen)
}

func TestGroupsCommandsUseTheTCPAddressOfTheDefaultContext(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	unsetenv(t, urlVariable)
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	httpURL := srv.Admin(t).URL()
	tcp, err := eventstore.ParseTarget(srv.URL())
	require.NoError(t, err)

	dialsTCP := func(httpFlag string) bool {
		var dialed atomic.Bool
		c := httpConnection{HTTP: httpFlag}
		require.NoError(t, c.check())
		c.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == "127.0.0.1:1113" {
				dialed.Store(true)
				addr = tcp.Addr
			}
			return srv.Dial(ctx, network, addr)
		}
		require.NoError(t, c.withGroups(t.Context(), stdio{}, func(*admin.Admin) error { return nil }))
		return dialed.Load()
	}
	require.False(t, dialsTCP(httpURL), "the built-in address may belong to another server")

	succeed(t, "", "context", "add", "local", "tcp://127.0.0.1:1113", "--http", httpURL, "--no-check")
	succeed(t, "", "context", "use", "local")
	require.True(t, dialsTCP(""))
	require.False(t, dialsTCP(httpURL), "--http may name another server than the context")
}
