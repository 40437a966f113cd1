package conformance_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const (
	// writeCompat is the variable that makes a run against a real server write its results to a file.
	writeCompat = testenv.Compat
	// compatFolder has one file for each version of the real server and each protocol.
	compatFolder = "../../testdata/compat"
	// compatPage is the page of the manual that lists the results, relative to the root of the repository.
	compatPage = "docs/reference/servers.md"
)

// The results of a test. After "skipped: " comes the reason.
const (
	passed  = "passed"
	failing = "failed"
	skipped = "skipped: "
)

// results has the results of the tests that have used the real server, by their names.
var results = struct {
	sync.Mutex
	of          map[string]string
	unexplained []string // the tests that were skipped without a reason
}{of: map[string]string{}}

// serve runs a server for a test: the real one that the environment names, or an embedded one.
func serve(t *testing.T, opts ...eventstoretest.Option) *eventstoretest.Server {
	t.Helper()
	var srv *eventstoretest.Server
	t.Cleanup(func() { // this cleanup runs last, so it knows the results of the other cleanups
		if srv != nil && !srv.Embedded() {
			recordResult(t)
		}
	})
	srv = eventstoretest.Run(t, dialectOptions(t, opts)...)
	recordDialect(t, srv)
	return srv
}

// recordResult records the result of a test that has used the real server. Call it in a cleanup.
func recordResult(t *testing.T) {
	t.Helper()
	results.Lock()
	defer results.Unlock()
	before := results.of[t.Name()] // exists with -count=2
	switch {
	case t.Failed() || before == failing:
		results.of[t.Name()] = failing
	case !t.Skipped():
		results.of[t.Name()] = passed
	case before == "":
		results.unexplained = append(results.unexplained, t.Name())
		t.Error("use skipUntested to skip a conformance test, because it records the reason")
	}
}

// skipUntested skips a test that the server or the environment does not support, and records the reason. Results in
// another dialect than that of the suite are not recorded, because they are those of the embedded server.
func skipUntested(t *testing.T, format string, args ...any) {
	t.Helper()
	results.Lock()
	if results.of[t.Name()] == "" && dialectOf(t) == suiteDialect {
		results.of[t.Name()] = skipped + fmt.Sprintf(format, args...)
	}
	results.Unlock()
	t.Skipf("NOT TESTED: "+format, args...)
}

// compat has the results for one version of the real server. A run of all tests replaces the earlier results. A run
// of some tests (-run) is added, so that a second server, with projections or as a cluster, can run the tests that
// the first one had to skip.
type compat struct {
	Server   string            `json:"server"`
	Protocol string            `json:"protocol"` // overTCP or overGRPC; older files have none, and are for TCP
	Runs     []compatRun       `json:"runs"`
	Passed   int               `json:"passed"`
	Skipped  int               `json:"skipped"`
	Failed   int               `json:"failed"`
	Tests    map[string]string `json:"tests"`
	// LeftOut has the reason for each pattern of tests that do not run over this protocol.
	LeftOut map[string]string `json:"leftOut,omitempty"`
}

// compatRun is one run of the tests.
type compatRun struct {
	Date        string `json:"date"`
	Commit      string `json:"commit"` // of the tested code, see testedCommit
	Tests       string `json:"tests"`  // all, or the pattern of -run
	Projections string `json:"projections"`
	Cluster     bool   `json:"cluster,omitempty"`
}

// add adds the results of a run. It replaces an earlier run of the same kind. A skipped test does not replace a
// result of another run.
func (c *compat) add(run compatRun, of map[string]string) {
	if run.Tests == allTests {
		c.Runs, c.Tests = nil, nil
	}
	kind := run
	c.Runs = append(slices.DeleteFunc(c.Runs, func(r compatRun) bool {
		kind.Date, kind.Commit = r.Date, r.Commit
		return r == kind
	}), run)
	if c.Tests == nil {
		c.Tests = map[string]string{}
	}
	for name, result := range of {
		if c.Tests[name] == "" || !strings.HasPrefix(result, skipped) {
			c.Tests[name] = result
		}
	}
	c.count()
}

// count computes the numbers from the results.
func (c *compat) count() {
	c.Passed, c.Skipped, c.Failed = 0, 0, 0
	for _, result := range c.Tests {
		switch result {
		case passed:
			c.Passed++
		case failing:
			c.Failed++
		default:
			c.Skipped++
		}
	}
}

const allTests = "all"

// serverInfo asks the real server for its version.
func serverInfo(httpURL string) (info admin.Info, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	a, err := admin.New(httpURL, eventstore.WithCredentials("admin", "changeit"))
	if err == nil {
		info, err = a.Info(ctx)
	}
	if err != nil {
		return info, fmt.Errorf("read the version of the server in %s: %w", realHTTP, err)
	}
	return info, nil
}

// testedCommit returns the short name of the commit of a clone. It adds "-dirty" if files differ from the commit.
// Earlier results and compatPage do not count, because a run and the next step change them.
func testedCommit(clone string) (string, error) {
	commit, err := git(clone, "rev-parse", "--short", "HEAD")
	if err != nil {
		return "", err
	}
	changed, err := git(clone, "status", "--porcelain", "--", ".", ":!testdata/compat", ":!"+compatPage)
	if err != nil {
		return "", err
	}
	if changed != "" {
		commit += "-dirty"
	}
	return commit, nil
}

// git runs git in a directory and returns what it prints.
func git(dir string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "git", args...) // #nosec G204 -- the arguments are constants of this file
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}

// shortVersion returns the first three numbers of a version: 4.1.4 for 4.1.4.0.
func shortVersion(version string) (string, error) {
	parts := strings.Split(version, ".")
	if len(parts) < 3 {
		return "", fmt.Errorf("unexpected version of the server: %q", version)
	}
	for _, p := range parts[:3] {
		if _, err := strconv.ParseUint(p, 10, 16); err != nil {
			return "", fmt.Errorf("unexpected version of the server: %q", version)
		}
	}
	return strings.Join(parts[:3], "."), nil
}

// The protocols of a run.
const (
	overTCP  = "TCP"
	overGRPC = "gRPC"
)

// fileName returns the name of the file with these results.
func (c *compat) fileName() string {
	if c.Protocol == overGRPC {
		return c.Server + "-grpc.json"
	}
	return c.Server + ".json"
}

func readCompat(file string) (compat, error) {
	c := compat{Protocol: overTCP}
	text, err := os.ReadFile(file)
	if err != nil {
		return c, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return c, fmt.Errorf("%s: %w", file, err)
	}
	return c, nil
}

func (c *compat) write(folder string) error {
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(folder, c.fileName()), append(text, '\n'), 0o600)
}

// cell returns the results for the table in compatPage, with a link to their file.
func (c *compat) cell() string {
	text := fmt.Sprintf("%d passed", c.Passed)
	if c.Failed > 0 {
		text += fmt.Sprintf(", %d failed", c.Failed)
	}
	return fmt.Sprintf("[%s](../../testdata/compat/%s)", text, c.fileName())
}

// compatTable returns the table in compatPage, with one row for each version. all is sorted by version.
func compatTable(all []compat) string {
	var table strings.Builder
	table.WriteString("| Server | TCP | gRPC | Library at |\n|---|---|---|---|\n")
	for len(all) > 0 {
		version, cells := all[0].Server, map[string]string{}
		var commits []string
		for len(all) > 0 && all[0].Server == version {
			cells[all[0].Protocol] = all[0].cell()
			for _, run := range all[0].Runs {
				commits = append(commits, run.Commit)
			}
			all = all[1:]
		}
		slices.Sort(commits)
		_, _ = fmt.Fprintf(&table, "| %s | %s | %s | %s |\n", version, cells[overTCP], cells[overGRPC], strings.Join(slices.Compact(commits), ", "))
	}
	return table.String()
}

// versionNumbers returns the numbers of a version or of the name of a file, so that 4.1.4 is sorted before 20.10.5.
func versionNumbers(file string) (numbers []int) {
	version, _, _ := strings.Cut(filepath.Base(file), "-")
	for part := range strings.SplitSeq(version, ".") {
		if n, err := strconv.Atoi(part); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// The manual must list all results in testdata/compat, also those with failed tests.
func TestTheManualListsTheTestedServers(t *testing.T) {
	if writeCompat.Get() != "" {
		t.Skip("NOT COMPARED: this run writes the files that the test compares")
	}
	files, err := filepath.Glob(filepath.Join(compatFolder, "*.json"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	var all []compat
	slices.SortStableFunc(files, func(a, b string) int { return slices.Compare(versionNumbers(a), versionNumbers(b)) })
	for _, file := range files {
		c, err := readCompat(file)
		require.NoError(t, err)
		require.Contains(t, []string{overTCP, overGRPC}, c.Protocol, file)
		require.Equal(t, filepath.Base(file), c.fileName())
		require.Equal(t, c.Protocol == overGRPC, len(c.LeftOut) > 0, "%s: results over gRPC list the tests that are left out", file)
		require.NotEmpty(t, c.Runs, file)
		is := c
		is.count()
		require.Equal(t, is, c, "%s: the numbers must match the results of the tests", file)
		for name, result := range c.Tests {
			ok := result == passed || result == failing || len(result) > len(skipped) && strings.HasPrefix(result, skipped)
			require.True(t, ok, "%s: unexpected result of %s: %q", file, name, result)
		}
		for _, run := range c.Runs {
			require.Regexp(t, `^[0-9a-f]{7,}(-dirty)?$`, run.Commit, "%s: each run must name its commit", file)
		}
		all = append(all, c)
	}
	const file = "../../" + compatPage
	page, err := os.ReadFile(file)
	require.NoError(t, err)
	const begin, end = "<!-- testdata/compat -->\n", "<!-- end -->\n"
	head, rest, ok := strings.Cut(string(page), begin)
	require.True(t, ok)
	is, tail, ok := strings.Cut(rest, end)
	require.True(t, ok)
	want := compatTable(all)
	if os.Getenv("UPDATE_DOCS") != "" {
		require.NoError(t, os.WriteFile(file, []byte(head+begin+want+end+tail), 0o600))
		return
	}
	require.Equal(t, want, is, "%s must list the results in testdata/compat; run this test with UPDATE_DOCS=1 to update it", file)
}

func TestCompatRunsAreMerged(t *testing.T) {
	var c compat
	c.add(compatRun{Tests: allTests}, map[string]string{"A": passed, "B": skipped + "no cluster", "C": failing, "D": skipped + "why"})
	require.Equal(t, []int{1, 2, 1}, []int{c.Passed, c.Skipped, c.Failed})
	c.add(compatRun{Tests: "B|C|A"}, map[string]string{"A": skipped + "no", "B": passed, "C": passed, "E": failing})
	require.Equal(t, map[string]string{"A": passed, "B": passed, "C": passed, "D": skipped + "why", "E": failing}, c.Tests)
	require.Equal(t, []int{3, 1, 1}, []int{c.Passed, c.Skipped, c.Failed})
	c.add(compatRun{Tests: "B|C|A", Date: "later", Commit: "abcdef0"}, nil)
	require.Equal(t, []compatRun{{Tests: allTests}, {Tests: "B|C|A", Date: "later", Commit: "abcdef0"}}, c.Runs)
	// A run of all tests removes the results of earlier runs.
	c.add(compatRun{Tests: allTests}, map[string]string{"A": passed})
	require.Equal(t, compat{Runs: []compatRun{{Tests: allTests}}, Passed: 1, Tests: map[string]string{"A": passed}}, c)
}

func TestARunRecordsItsCommit(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("NOT TESTED: git is not installed")
	}
	clone := t.TempDir()
	_, err := git(clone, "init")
	require.NoError(t, err)
	_, err = testedCommit(clone)
	require.Error(t, err, "there is no commit yet")
	_, err = git(clone, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgSign=false",
		"commit", "--allow-empty", "--message", "first")
	require.NoError(t, err)
	for _, c := range []struct{ changed, want string }{
		{"testdata/compat/4.1.4.json", `^[0-9a-f]{7,}$`},
		{compatPage, `^[0-9a-f]{7,}$`},
		{"client.go", `^[0-9a-f]{7,}-dirty$`},
	} {
		file := filepath.Join(clone, c.changed)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		commit, err := testedCommit(clone)
		require.NoError(t, err)
		require.Regexp(t, c.want, commit, c.changed)
	}
}

func TestReleases(t *testing.T) {
	for is, want := range map[string]string{"4.1.4.0": "4.1.4", "23.10.0.0": "23.10.0", "21.10.9": "21.10.9", "5.0.11.0-rc1": "5.0.11"} {
		got, err := shortVersion(is)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, is := range []string{"", "4.1", "../4.1.4", "4.1.x.0"} {
		_, err := shortVersion(is)
		require.Error(t, err, is)
	}
}
