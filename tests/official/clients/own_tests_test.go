package clients

import (
	"encoding/json"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// leftOut has the files of the official client's tests that are not built, with the reasons. Each must exist.
var leftOut = map[string]string{
	"auth_oauth_test.go":         "it needs an OAuth server, and the embedded server has no tokens",
	"projection_test.go":         "each test creates a JavaScript projection, which the embedded server refuses",
	"client_test.go":             "it only runs the tests of the other files again",
	"client_certificates_test.go": "all its tests are comments",
}

// notPassing has the tests that fail or skip themselves, with the reasons.
var notPassing = map[string]string{}

// The tests of the official Go client expect three servers in containers. They get embedded ones.
func TestTheTestsOfTheOfficialGoClient(t *testing.T) {
	testenv.FullLaneOnly(t)
	secure := server.Config{Dialect: server.Dialect261(), Projections: true}
	insecure := server.Config{Dialect: server.Dialect261(), NoAuth: true}
	insecure.Dialect.TLS = false
	var addresses []string
	var trusted []byte
	for fixed, target := range map[string]string{
		"localhost:2114": eventstoretest.Run(t, eventstoretest.WithServer(insecure)).GRPCURL(),
		"localhost:2115": eventstoretest.Run(t, eventstoretest.WithServer(secure)).GRPCURL(),
		"localhost:2111,localhost:2112,localhost:2113": eventstoretest.Cluster(t, 3, eventstoretest.WithServer(secure)).GRPCURL(),
	} {
		_, target, _ = strings.Cut(target, "@")
		hosts, rest, _ := strings.Cut(target, "?")
		addresses = append(addresses, fixed, hosts)
		query, err := url.ParseQuery(rest)
		require.NoError(t, err)
		if ca := query.Get("tlsCAFile"); ca != "" {
			trusted = append(trusted, read(t, ca)...)
		}
	}
	folder := buildTheirTests(t, strings.NewReplacer(addresses...))
	require.NoError(t, os.WriteFile(filepath.Join(folder, "../certs/ca/ca.crt"), trusted, 0o600))

	cmd := exec.CommandContext(t.Context(), filepath.Join(folder, "tests.exe"), "-test.v", "-test.timeout=8m")
	cmd.Dir = folder
	out, _ := cmd.CombinedOutput() // it fails because of notPassing
	require.Regexp(t, `\n(PASS|FAIL)\n`, string(out), "the tests did not get to their end")
	passed, others := 0, []string(nil)
	for _, result := range regexp.MustCompile(`(?m)^ *--- (\w+): (\S+)`).FindAllStringSubmatch(string(out), -1) {
		if result[1] == "PASS" {
			passed++
		} else if !strings.Contains(string(out), "--- FAIL: "+result[2]+"/") { // else it has failed because of a subtest
			others = append(others, result[2])
		}
	}
	t.Logf("%d tests and subtests have passed", passed)
	require.ElementsMatch(t, slices.Collect(maps.Keys(notPassing)), others, "%s", out)
	require.Greater(t, passed, 100)
}

// buildTheirTests copies the tests from the module of the official client, with other addresses. It builds them as a
// package of this module, and returns their folder.
func buildTheirTests(t *testing.T, addresses *strings.Replacer) string {
	t.Helper()
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/kurrent-io/KurrentDB-Client-Go").Output()
	require.NoError(t, err)
	root := t.TempDir()
	for _, name := range []string{"test", "certs"} {
		require.NoError(t, os.CopyFS(filepath.Join(root, name), os.DirFS(filepath.Join(strings.TrimSpace(string(module)), name))))
	}
	folder := filepath.Join(root, "test")
	for name := range leftOut {
		require.NoError(t, os.Remove(filepath.Join(folder, name)))
	}
	files, err := filepath.Glob(filepath.Join(folder, "*.go"))
	require.NoError(t, err)
	overlay := make(map[string]string)
	for _, file := range files {
		overlay[filepath.Join("theirs", filepath.Base(file))] = file
		if filepath.Base(file) == "configuration_test.go" {
			continue // it only parses addresses
		}
		text := addresses.Replace(string(read(t, file)))
		require.NotRegexp(t, `localhost:\d`, text, "%s would connect to a server that this test has not started", file)
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	}
	encoded, err := json.Marshal(map[string]any{"Replace": overlay})
	require.NoError(t, err)
	list := filepath.Join(root, "overlay.json")
	require.NoError(t, os.WriteFile(list, encoded, 0o600))
	out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-overlay", list, "-o", filepath.Join(folder, "tests.exe"), "./theirs").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return folder
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	return b
}
