package main

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// serveSecurely runs "eventstore serve" with TLS and users, and returns its connection string for gRPC.
func serveSecurely(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "eventstore")
	printed, err := exec.CommandContext(t.Context(), "go", "build", "-C", "..", "-o", program, "./cmd/eventstore").CombinedOutput()
	require.NoError(t, err, string(printed))
	cert, key := certs.New(t, "node")
	certFile := certs.Save(t, cert)
	cmd := exec.CommandContext(t.Context(), program, "serve", "--dialect", "26.1", "--page", "off", "--log", "off",
		"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--tls-cert", certFile, "--tls-key", certs.Save(t, key))
	cmd.Dir, cmd.Stderr = t.TempDir(), t.Output()
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	for lines := bufio.NewScanner(out); lines.Scan(); {
		addr, isHTTP := strings.CutPrefix(lines.Text(), "https://")
		if isHTTP {
			return "kurrentdb://admin:changeit@" + addr + "?tlsCaFile=" + certFile
		}
	}
	require.FailNow(t, "the server has printed no address")
	return ""
}

// countEvents returns the number of events in each stream of a server, except for system streams.
func countEvents(t *testing.T, url string) map[string]int {
	t.Helper()
	client, err := eventstore.Connect(t.Context(), url)
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	counts := make(map[string]int)
	for e, err := range client.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks()) {
		require.NoError(t, err)
		require.NotContains(t, e.Event.Stream, "$$"+streamPrefix, "the streams must stay")
		if !strings.HasPrefix(e.Event.Stream, "$") {
			counts[e.Event.Stream]++
		}
	}
	return counts
}

func TestTheHeadlinesOnASecureServer(t *testing.T) {
	testenv.FullLaneOnly(t)
	url := serveSecurely(t)
	var out, progress strings.Builder
	err := run([]string{"-server", strings.Replace(url, "changeit", "wrong", 1)}, &out, &progress)
	require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)

	require.NoError(t, run([]string{"-server", url, "-strict", "-json", "-rounds", "1", "-time", "200ms"}, &out, &progress))
	require.Contains(t, progress.String(), "which stay")
	require.NotContains(t, progress.String()+out.String(), "changeit")
	var rows []row
	require.NoError(t, json.Unmarshal([]byte(out.String()), &rows))
	require.Len(t, rows, 3*2+3*2+3*3, "appends, and catch-ups on a new and on a used connection")
	for _, r := range rows {
		require.NotNil(t, r.RatioToPeer, "%+v", r)
		require.Contains(t, r.Server, "kurrentdb://")
	}

	var logs, ofOneCaller int
	for stream, count := range countEvents(t, url) {
		require.True(t, strings.HasPrefix(stream, streamPrefix), stream)
		if count == logEvents {
			logs++
		}
		if strings.Count(stream, "-") == 2 {
			ofOneCaller++
		}
	}
	require.Equal(t, 1, logs, "all subscriptions read the same stream")
	require.GreaterOrEqual(t, ofOneCaller, 2, "streams of grpc/append128apart")
}

func TestANamedServerOverTCP(t *testing.T) {
	t.Chdir(t.TempDir()) // so that the other client is not built
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	var out, progress strings.Builder
	args := []string{"-server", srv.AdminURL(), "-case", "append1,read256owned", "-strict", "-rounds", "2", "-time", "20ms"}
	require.NoError(t, run(args, &out, &progress))
	require.NotContains(t, out.String(), "changeit")
	require.Len(t, countEvents(t, srv.AdminURL()), 4, "one for each round of appends, and two for all reads")
}
