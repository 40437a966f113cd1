package interop_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/npm"
)

const scriptTime = 5 * time.Minute // catches a hang; the scenarios take about ten seconds

// script is client.js with its packages, or another program with the same flags and output. It is ready to run.
type script struct {
	command []string
	modules string // the directory with the packages
}

// result is a line that the script prints about a scenario.
type result struct {
	Name    string          `json:"name"`
	OK      bool            `json:"ok"`
	Error   string          `json:"error"`
	Details json.RawMessage `json:"details"`
	MS      int             `json:"ms"`
}

// report is everything that a run of the script has printed.
type report struct {
	plan     []string
	versions map[string]string
	results  []result
	problems []string // an error of the run itself, in addition to failed scenarios
	stderr   string
}

// failed returns the names of the failed scenarios, in order.
func (r *report) failed() []string {
	var names []string
	for _, res := range r.results {
		if !res.OK {
			names = append(names, res.Name)
		}
	}
	return names
}

// result returns the result of a scenario.
func (r *report) result(name string) (result, bool) {
	i := slices.IndexFunc(r.results, func(res result) bool { return res.Name == name })
	if i < 0 {
		return result{}, false
	}
	return r.results[i], true
}

// newScript installs the packages. If it cannot, the test is skipped, or fails in CI.
func newScript(t *testing.T) *script {
	t.Helper()
	// Because the test reads these files, go test does not use a cached result after they have changed.
	for _, name := range []string{"client.js", "scenarios.js"} {
		_, err := os.ReadFile(name)
		require.NoError(t, err)
	}
	return &script{command: []string{"node", "client.js"}, modules: npm.Modules(t, ".")}
}

// run runs the script with the server at target, and with the given scenarios or all of them. It kills the script
// after the limit, which begins when the script prints its plan. serve handles the requests of the script.
func (s *script) run(ctx context.Context, limit time.Duration, target string, serve func(what string) error, scenarios ...string) (*report, error) {
	u, err := url.Parse(target)
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(u.Host)
	if err != nil {
		return nil, err
	}
	password, _ := u.User.Password()
	args := slices.Concat(s.command, []string{"--host", host, "--port", port, "--login", u.User.Username(), "--password", password}, scenarios)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(time.Minute, cancel) // for the start of node
	defer timer.Stop()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...) // kills the processes that node has started too
	cmd.Env = append(os.Environ(), "NODE_PATH="+s.modules)
	cmd.WaitDelay = 5 * time.Second
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	r := &report{}
	r.read(stdout, func() { timer.Reset(limit) }, func(what string) {
		answer := "ok"
		if err := serve(what); err != nil {
			answer = strings.ReplaceAll(err.Error(), "\n", " ")
		}
		_, _ = io.WriteString(stdin, answer+"\n") // it may have ended in the meantime
	})
	err = cmd.Wait()
	r.stderr = stderr.String()
	r.checkOutcome(err, ctx.Err() != nil, limit)
	return r, nil
}

// read reads all lines of the script.
func (r *report) read(stdout io.Reader, planned func(), ask func(what string)) {
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var line struct {
			result
			Plan     []string          `json:"plan"`
			Versions map[string]string `json:"versions"`
			Ask      string            `json:"ask"`
		}
		err := json.Unmarshal(lines.Bytes(), &line)
		switch {
		case err != nil:
			r.problem("a line is not a JSON object: %q", lines.Text())
		case line.Plan != nil:
			r.plan, r.versions = line.Plan, line.Versions
			planned()
		case line.Ask != "":
			ask(line.Ask)
		case line.Name != "":
			r.results = append(r.results, line.result)
		default:
			r.problem("a line has neither a plan nor a result: %q", lines.Text())
		}
	}
	if err := lines.Err(); err != nil {
		r.problem("read the output of the script: %v", err)
		_, _ = io.Copy(io.Discard, stdout) // otherwise the script would wait for a reader
	}
}

func (r *report) problem(format string, args ...any) {
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// checkOutcome compares the output of the script with its plan and its exit status.
func (r *report) checkOutcome(ended error, late bool, limit time.Duration) {
	var exit *exec.ExitError
	switch {
	case late:
		r.problem("killed: it has not ended within %s", limit)
	case ended != nil && (!errors.As(ended, &exit) || exit.ExitCode() != 1):
		r.problem("ended by %v", ended)
	case (ended != nil) != (len(r.failed()) > 0):
		r.problem("%d scenarios failed, and it ended with %v", len(r.failed()), ended)
	}
	if len(r.plan) == 0 {
		r.problem("no plan")
	}
	var names []string
	for _, res := range r.results {
		names = append(names, res.Name)
	}
	if !slices.Equal(names, r.plan) {
		r.problem("planned %q, but got results of %q", r.plan, names)
	}
}
