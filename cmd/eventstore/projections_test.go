package main

import (
	"encoding/binary"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/admin"
)

func init() {
	// projector NAME: start a server that accepts up to 10 changes of projections. $NAME is its address, and $QUERY a file.
	scriptCommands["projector"] = func(s *script, _ string, args []string) {
		url, _ := acceptProjections(s)
		query := filepath.Join(s.TempDir(), "query.js")
		require.NoError(s, os.WriteFile(query, []byte("q"), 0o600))
		s.Setenv(args[0], url)
		s.Setenv("QUERY", query)
	}
}

// acceptProjections starts a server that accepts each change of a projection, and reports it.
func acceptProjections(tb testing.TB) (url string, changes chan string) {
	tb.Helper()
	changes = make(chan string, 10)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); {
		case r.Method == http.MethodGet:
			_, _ = io.WriteString(w, `{"esVersion": "26.1.0", "state": "leader", "status": "Stopped", "position": "C:0/P:-1"}`)
		case r.URL.Query().Get("name") == "taken":
			w.WriteHeader(http.StatusConflict)
		default:
			changes <- strings.TrimSpace(r.Method + " " + r.RequestURI + " " + string(body))
		}
	}))
	tb.Cleanup(srv.Close)
	return srv.URL, changes
}

// projectionScript returns a function that runs a command of projections on a server that accepts each change. The
// function returns the changes that the server has got.
func projectionScript(t *testing.T) (*script, func(in, command string) string) {
	t.Helper()
	s := newScript(t, "tcp")
	s.run("")
	url, changes := acceptProjections(t)
	return s, func(in, command string) (got string) {
		s.eventstore(in, append(strings.Fields("projections "+command), "--connect", url))
		for len(changes) > 0 {
			got += <-changes
		}
		return got
	}
}

func TestTheRequestsOfTheProjectionCommands(t *testing.T) {
	s, run := projectionScript(t)
	const create = "POST /projections/continuous?name=p&type=JS&enabled=true&"
	for command, want := range map[string]string{
		"create p": create + "emit=false&trackemittedstreams=false q",
		"create p - --emit --track-emitted-streams": create + "emit=true&trackemittedstreams=true q",
		"create p --engine 2":                       create + "emit=false&trackemittedstreams=false&engineversion=2 q",
		"update p":                                  "PUT /projection/p/query q",
		"update p --emit":                           "PUT /projection/p/query?emit=true q",
		"update p --no-emit":                        "PUT /projection/p/query?emit=false q",
		"abort p":                                   "POST /projection/p/command/abort",
		"reset p --yes":                             "POST /projection/p/command/reset",
		"restart":                                   "POST /projections/restart",
		"delete p -y --state-stream":                "DELETE /projection/p?deleteStateStream=true&deleteCheckpointStream=false&deleteEmittedStreams=false",
		"delete p -y --emitted-streams":             "DELETE /projection/p?deleteStateStream=false&deleteCheckpointStream=false&deleteEmittedStreams=true",
		"delete p -y --checkpoint-stream":           "DELETE /projection/p?deleteStateStream=false&deleteCheckpointStream=true&deleteEmittedStreams=false",
	} {
		require.Equal(t, want, run("q", command), "%s: %s", command, s.stderr)
		require.Zero(t, s.code, command)
	}
	for command, says := range map[string]string{
		"create taken":                     "eventstore projections update",
		"create p --track-emitted-streams": "requires the emit option",
		"create p --metadata deploy=7":     "requires version 26.2",
		"update p --metadata deploy=7":     "requires version 26.2",
		"create p missing.js":              "missing.js",
		"reset p":                          "--yes",
		"delete p":                         "--yes",
	} {
		require.Empty(t, run("q", command), command)
		require.NotZero(t, s.code, command)
		require.Contains(t, s.stderr, says)
	}
}

func TestAQueryIsReadAsPeopleSaveIt(t *testing.T) {
	s, run := projectionScript(t)
	const query = "fromStream('größe-😀')\n.when({})"
	saved := "\uFEFF" + strings.ReplaceAll(query, "\n", "\r\n")
	in16 := func(text string, order binary.AppendByteOrder) string {
		var b []byte
		for _, unit := range utf16.Encode([]rune(text)) {
			b = order.AppendUint16(b, unit)
		}
		return string(b)
	}
	for _, content := range []string{query, saved, in16(saved, binary.LittleEndian), in16(saved, binary.BigEndian)} {
		require.NoError(t, os.WriteFile("query.js", []byte(content), 0o600))
		require.Equal(t, "PUT /projection/p/query "+query, run("", "update p query.js"), s.stderr)
		require.Equal(t, "PUT /projection/p/query "+query, run(content, "update p"), s.stderr)
	}
	largest := strings.Repeat("x", admin.MaxQuerySize)
	require.Len(t, run("\uFEFF"+largest, "update p"), len("PUT /projection/p/query ")+admin.MaxQuerySize)
	for says, content := range map[string]string{
		"maximum query size of 1048576 bytes": largest + "ä",
		"contains no query":                   "\uFEFF\r\n",
		"is not UTF-8":                        "gr\xf6\xdfe",
		"save the file as UTF-8":              in16("fromAll()", binary.LittleEndian),
	} {
		require.Empty(t, run(content, "update p"), says)
		require.Contains(t, s.stderr, says)
	}
}
