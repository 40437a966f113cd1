package compat

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// The files of routes have a request in each line, in the order in which the test makes them: the status that the
// server of the commit answers with, the route, the path, the media type ("-" for none) and the body, with tabs between
// them. The first line can name a dialect, with or without AtomPub. The files of a commit have the routes that those of
// earlier commits do not have. SCAVENGE in a path stands for the id of the last scavenge.
func TestRoutes(t *testing.T) {
	for _, name := range files(t, "routes") {
		t.Run(name, func(t *testing.T) {
			requests := lines(t, "routes/"+name)
			cfg := server.Config{Projections: true, DB: t.TempDir()}
			if dialect, ok := strings.CutPrefix(requests[0], "dialect "); ok {
				dialect, cfg.EnableAtomPubOverHTTP = strings.CutSuffix(dialect, " with AtomPub")
				cfg.Dialect, requests = withoutTLS(t, dialect), requests[1:]
			}
			srv, err := server.Start(cfg)
			require.NoError(t, err)
			defer func() { require.NoError(t, srv.Close()) }()
			var scavenge struct {
				ID string `json:"scavengeId"`
			}
			for _, line := range requests {
				fields := append(strings.Split(line, "\t"), "") // many have no body
				require.GreaterOrEqual(t, len(fields), 5, line)
				method, _, _ := strings.Cut(fields[1], " ")
				path := strings.ReplaceAll(fields[2], "SCAVENGE", scavenge.ID)
				status, body := ask(t, srv.HTTPURL(), method, path, fields[3], fields[4])
				// A scavenge writes its streams after the server has replied that it has begun.
				for end := time.Now().Add(time.Minute); status == http.StatusNotFound && strings.Contains(path, "$scavenges") && time.Now().Before(end); {
					<-time.After(5 * time.Millisecond)
					status, body = ask(t, srv.HTTPURL(), method, path, fields[3], fields[4])
				}
				require.Equal(t, fields[0], strconv.Itoa(status), "%s\n%s", line, body)
				_ = json.Unmarshal([]byte(body), &scavenge) // other replies leave it as it is
			}
			<-srv.Done() // the last request was to shut it down
		})
	}
}

func TestAnUnknownRouteHasAnotherStatus(t *testing.T) {
	srv, _ := connect(t)
	status, _ := ask(t, srv.HTTPURL(), http.MethodGet, "/no/such/route/at/all", "-", "")
	require.Equal(t, http.StatusNotFound, status)
	status, _ = ask(t, srv.HTTPURL(), http.MethodDelete, "/ping", "-", "")
	require.Equal(t, http.StatusMethodNotAllowed, status)
}

// ask makes a request as the administrator.
func ask(t *testing.T, url, method, path, media, body string) (status int, answer string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader(body))
	require.NoError(t, err)
	r.SetBasicAuth("admin", "changeit")
	if media != "-" {
		r.Header.Set("Accept", media)
	}
	if method == http.MethodPost || method == http.MethodPut {
		r.Header.Del("Accept")
		r.Header.Set("Content-Type", media)
		if !strings.HasSuffix(path, "/metadata") {
			r.Header.Set("Es-Eventtype", "noted")
		}
		r.Header.Set("Es-Eventid", uuid.NewString())
	}
	r.Close = true // no connection is left
	res, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer func() { require.NoError(t, res.Body.Close()) }()
	b, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	return res.StatusCode, string(b)
}

// files returns the names of the files in a folder, one for each commit.
func files(t *testing.T, folder string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(folder)
	require.NoError(t, err)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	require.NotEmpty(t, names)
	return names
}

// lines returns the lines of a file.
func lines(t *testing.T, name string) []string {
	t.Helper()
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	return strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")
}
