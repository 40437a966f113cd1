package clients

import (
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
	"auth_oauth_test.go": "it needs an OAuth server, and the embedded server has no tokens",
	"projection_test.go": "its tests create projections in JavaScript, which the embedded server refuses",
	"client_test.go":     "it only runs the tests of the other files again",
}

// notPassing has the tests that fail or skip themselves, with the reasons. They must not pass.
var notPassing = map[string]string{
	"TestMultiAppendEventsSuite/TestMultiStreamAppendUnsupported": "it is for servers before 25.0, and skips itself",
}

// The tests of the official Go client expect two servers and a cluster in containers. They get embedded ones.
func TestTheTestsOfTheOfficialGoClient(t *testing.T) {
	testenv.FullLaneOnly(t)
	secure := server.Config{Dialect: server.Dialect261(), Projections: true}
	insecure := server.Config{Dialect: server.Dialect261(), NoAuth: true}
	insecure.Dialect.TLS = false
	cluster := eventstoretest.Cluster(t, 3, eventstoretest.WithServer(secure))
	program := buildTheirTests(t, map[string]string{
		"localhost:2114": eventstoretest.Run(t, eventstoretest.WithServer(insecure)).GRPCURL(),
		"localhost:2115": eventstoretest.Run(t, eventstoretest.WithServer(secure)).GRPCURL(),
		"localhost:2111,localhost:2112,localhost:2113": cluster.GRPCURL(),
	})
	list, err := exec.CommandContext(t.Context(), program, "-test.list", "^Test").Output()
	require.NoError(t, err)
	names := strings.Fields(string(list))
	require.Contains(t, names, "TestAppendEventsSuite")
	expected := make(map[string][]string)
	for name := range notPassing {
		suite, _, _ := strings.Cut(name, "/")
		require.Contains(t, names, suite)
		expected[suite] = append(expected[suite], name)
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			// These tests wait for fixed times, which can be too short on a busy machine. So each has three attempts.
			for attempt := 1; ; attempt++ {
				for id := range cluster.Nodes() {
					cluster.Start(id) // a test shuts the leader down, and expects its container to start again
				}
				cluster.Ready()
				others, out := runTheirTest(t, program, name)
				if attempt == 3 || slices.Equal(others, slices.Sorted(slices.Values(expected[name]))) {
					require.ElementsMatch(t, expected[name], others, out)
					return
				}
				t.Logf("attempt %d: these tests did not pass: %v", attempt, others)
			}
		})
	}
}

// runTheirTest runs a test. It returns the sorted names of the tests and subtests that did not pass, and the output.
func runTheirTest(t *testing.T, program, name string) (others []string, out string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, "-test.v", "-test.timeout=2m", "-test.run", "^"+name+"$")
	cmd.Dir = filepath.Dir(program)
	b, err := cmd.CombinedOutput()
	out = string(b)
	if !regexp.MustCompile(`(?m)^(PASS|FAIL)$`).MatchString(out) {
		return []string{"the program ended early: " + err.Error()}, out
	}
	for _, result := range regexp.MustCompile(`(?m)^ *--- (?:FAIL|SKIP): (\S+)`).FindAllStringSubmatch(out, -1) {
		if !strings.Contains(out, "--- FAIL: "+result[1]+"/") { // else it has failed because of a subtest
			others = append(others, result[1])
		}
	}
	t.Logf("%d tests and subtests have passed", strings.Count(out, "--- PASS: "))
	slices.Sort(others)
	return others, out
}

// buildTheirTests copies the module of the official client, builds its tests and returns their program. It replaces the
// addresses in the keys of targets by those in the values, and lets the tests trust these servers.
func buildTheirTests(t *testing.T, targets map[string]string) (program string) {
	t.Helper()
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/kurrent-io/KurrentDB-Client-Go").Output()
	require.NoError(t, err)
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, os.DirFS(strings.TrimSpace(string(module)))))
	for name := range leftOut {
		require.NoError(t, os.Remove(filepath.Join(root, "test", name)))
	}

	var addresses []string
	var trusted []byte
	for theirs, target := range targets {
		_, target, _ = strings.Cut(target, "@")
		ours, rest, _ := strings.Cut(target, "?")
		addresses = append(addresses, theirs, ours)
		query, err := url.ParseQuery(rest)
		require.NoError(t, err)
		if ca := query.Get("tlsCAFile"); ca != "" {
			trusted = append(trusted, read(t, ca)...)
		}
	}
	require.NoError(t, os.WriteFile(filepath.Join(root, "certs/ca/ca.crt"), trusted, 0o600))
	files, err := filepath.Glob(filepath.Join(root, "test/*.go"))
	require.NoError(t, err)
	for _, file := range files {
		if filepath.Base(file) == "configuration_test.go" {
			continue // it only parses addresses
		}
		text := strings.NewReplacer(addresses...).Replace(read(t, file))
		require.NotRegexp(t, `localhost:\d`, text, "%s would connect to a server that this test has not started", file)
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	}

	// The tests get the dependencies of their own go.mod. Some rely on a pause that later versions of testify do not make.
	program = filepath.Join(root, "test/tests.exe")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-o", program, "./test")
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GOWORK=off")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}

func read(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(b)
}
