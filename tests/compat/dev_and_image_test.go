package compat

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/cli/container"
	"github.com/goeventstore/eventstore/internal/cli/devserver"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// The files of faults have a request to the fault routes of eventstore dev in each line, in the order in which the test
// makes them. After a tab, a line can have a regular expression that the reply must match.
func TestFaultRoutes(t *testing.T) {
	for _, name := range files(t, "faults") {
		synctest.Test(t, func(t *testing.T) {
			srv, err := devserver.Start(t.Context(), devserver.Config{Cluster: 3, Faults: true, Listen: memnet.New().Listen})
			require.NoError(t, err)
			defer func() { require.NoError(t, srv.Close()) }()
			routes := srv.Routes()
			for _, line := range lines(t, "faults/"+name) {
				request, want, _ := strings.Cut(line, "\t")
				method, path, _ := strings.Cut(request, " ")
				reply := httptest.NewRecorder()
				routes.ServeHTTP(reply, httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, http.NoBody))
				require.Equal(t, http.StatusOK, reply.Code, "%s: %s\n%s", name, request, reply.Body)
				require.Regexp(t, want, reply.Body.String(), "%s: %s", name, request)
			}
		})
	}
}

// The files of container have settings in each line with which the image starts. The test passes them as variables with
// each prefix, and as flags. After a tab, a line can have flags of serve that must result. An empty value means that serve
// does not get the flag.
func TestSettingsOfTheImage(t *testing.T) {
	for _, name := range files(t, "container") {
		for _, line := range lines(t, "container/"+name) {
			settings, want, _ := strings.Cut(line, "\t")
			for _, prefix := range []string{"KURRENTDB_", "EVENTSTORE_", "--"} {
				got := flagsOfServe(t, prefix, settings)
				for flag := range strings.FieldsSeq(want) {
					flag, value, _ := strings.Cut(flag, "=")
					require.Equal(t, value, got[flag], "%s: %s with the prefix %s: %s", name, settings, prefix, flag)
				}
			}
		}
	}
}

// flagsOfServe returns the last value of each flag that the settings of a container lead to.
func flagsOfServe(t *testing.T, prefix, settings string) map[string]string {
	t.Helper()
	in := &container.Input{
		Defaults: []string{"--tcp=0.0.0.0:1113", "--http=0.0.0.0:2113"},
		Root:     fstest.MapFS{"var/lib/kurrentdb": {Mode: fs.ModeDir}},
		RootPath: "/",
	}
	for setting := range strings.FieldsSeq(settings) {
		if prefix == "--" {
			name, value, _ := strings.Cut(setting, "=")
			name = strings.NewReplacer("__", ":", "_", "-").Replace(strings.ToLower(name))
			in.Args = append(in.Args, prefix+name+"="+value)
		} else {
			in.Environ = append(in.Environ, prefix+setting)
		}
	}
	result, err := container.Translate(in)
	require.NoError(t, err, "%s with the prefix %s", settings, prefix)
	values := make(map[string]string)
	for _, flag := range result.Flags {
		name, value, _ := strings.Cut(flag, "=")
		values[name] = filepath.ToSlash(value)
	}
	return values
}
