package main

import (
	"bytes"
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// table runs the bank and returns the part of its output that is the same for each run with one seed.
func table(t *testing.T, args ...string) string {
	t.Helper()
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), args, &out))
	require.Regexp(t, `^category bank[0-9a-f]{32}\n`, out.String())
	require.Regexp(t, `wrote \d+ events in .* \(\d+ events/s\), balances after .* \(\d+ events/s\)\n$`, out.String())
	return cut(out.String())
}

// cut removes the lines that differ from run to run.
func cut(out string) string {
	return regexp.MustCompile(`(?m)^(category|resuming|wrote).*\n`).ReplaceAllString(out, "")
}

// startServer starts a server that continues after a run, and returns its target.
func startServer(t *testing.T) string {
	t.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	return strings.Replace(srv.URL(), "tcp://", "tcp://admin:changeit@", 1)
}

func TestTwoRunsWithOneSeedPrintTheSameTable(t *testing.T) {
	first := table(t, "-events", "2000", "-seed", "7")
	require.Equal(t, first, table(t, "-events", "2000", "-seed", "7"))
	require.NotEqual(t, first, table(t, "-events", "2000", "-seed", "8"))
	require.Contains(t, first, "account-10")
	require.Contains(t, first, "closed")
	require.Contains(t, first, "deposits")
}

func TestAnotherServerGivesTheSameTable(t *testing.T) {
	require.Equal(t, table(t, "-events", "1500"), table(t, "-events", "1500", "-connect", startServer(t)))
}

func TestAnySizeWorks(t *testing.T) {
	for _, n := range []string{"1", "2", "10", "11", "12", "13", "499", "500", "501"} {
		table(t, "-events", n)
	}
}

func TestErrorWithoutServer(t *testing.T) {
	var out bytes.Buffer
	ctx, cancel := context.WithTimeout(t.Context(), testenv.ByLane(50*time.Millisecond, time.Minute)) // or until connectTimeout
	defer cancel()
	err := run(ctx, []string{"-connect", "tcp://admin:s3cret@127.0.0.1:1"}, &out)
	require.ErrorContains(t, err, "127.0.0.1:1")
	require.NotContains(t, err.Error(), "s3cret")
	require.ErrorContains(t, run(t.Context(), []string{"-events", "0"}, &out), "-events must be at least 1, got 0")
	require.ErrorContains(t, run(t.Context(), []string{"-connect", "http://127.0.0.1:2113"}, &out), "want tcp://127.0.0.1:1113")
}
