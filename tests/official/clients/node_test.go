package clients

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/npm"
	"github.com/goeventstore/eventstore/server"
)

// longTimeouts is added to connection strings, so that the timeouts of the clients do not end a test on a busy machine.
const longTimeouts = "&defaultDeadline=120000&gossipTimeout=120000"

func firstPrograms(t *testing.T, target string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	out, err := npm.Command(t, ctx, "first.js", target+longTimeouts).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "done\n")
}

func TestTheFirstProgramsOfNode(t *testing.T) {
	t.Run("without TLS", func(t *testing.T) {
		firstPrograms(t, eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.NoAuth()).GRPCURL())
	})
	t.Run("with TLS", func(t *testing.T) {
		target := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()})).GRPCURL()
		firstPrograms(t, strings.Replace(target, "127.0.0.1", "localhost", 1)) // Node.js refuses TLS to an IP address
	})
}

func TestTheCommandWithNode(t *testing.T) {
	folder := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", folder, "github.com/goeventstore/eventstore/cmd/eventstore").CombinedOutput()
	require.NoError(t, err, "%s", out)
	t.Setenv("PATH", folder+string(filepath.ListSeparator)+os.Getenv("PATH"))

	t.Run("dev as a child process", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, "node", "--test", "--test-reporter=tap", "order.test.js")
		cmd.Env, cmd.WaitDelay = append(os.Environ(), "NODE_PATH="+npm.Modules(t, ".")), 5*time.Second
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "ok 1 - an order is stored")
	})

	t.Run("a cluster at the target in the log", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), "eventstore", "serve", "--no-auth", "--cluster", "3", "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")
		log, err := cmd.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
		target := regexp.MustCompile(`kurrentdb://[^",]+,[^",]+,[^"]+`)
		lines := bufio.NewScanner(log)
		for !target.MatchString(lines.Text()) {
			require.True(t, lines.Scan(), "the log has no target")
		}
		firstPrograms(t, target.FindString(lines.Text()))
	})
}
