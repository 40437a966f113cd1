// Package npm runs programs for node in tests.
package npm

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Modules returns the result of Install, for NODE_PATH. If Install fails, the test is skipped, or fails in CI.
func Modules(tb testing.TB, folder string) string {
	tb.Helper()
	modules, err := Install(tb.Context(), folder)
	if err != nil {
		err = fmt.Errorf("cannot install the packages of %s/package.json; install node and npm: %w", folder, err)
		if testenv.Node.Get() != "" {
			tb.Fatal(err)
		}
		testenv.Missing(tb, err)
	}
	return modules
}

// Command returns a command that runs a file with node, with the Modules of its directory. The command is killed when ctx
// ends.
func Command(tb testing.TB, ctx context.Context, file string, args ...string) *exec.Cmd { //nolint:revive // tb comes first
	tb.Helper()
	modules := Modules(tb, filepath.Dir(file)) //nolint:contextcheck // the installation ends with the test
	// Because the test reads the file, go test does not use a cached result after it has changed.
	if _, err := os.ReadFile(file); err != nil { // #nosec G304 -- the test names the file
		tb.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, "node", append([]string{"--import", endWithStdin, file}, args...)...) // #nosec G204 -- as above
	cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
	cmd.WaitDelay = 5 * time.Second
	if _, err := cmd.StdinPipe(); err != nil {
		tb.Fatal(err)
	}
	return cmd
}

// endWithStdin ends a program when its standard input ends. So it also ends when the process of the test is killed.
const endWithStdin = `data:text/javascript,process.stdin.on("end", () => process.exit()).resume()`

// Install installs the packages of a directory that has package.json, package-lock.json and .npmrc. They go to the cache
// directory of the user, unless they are there already. Install returns the directory where they are.
func Install(ctx context.Context, folder string) (string, error) {
	if _, err := exec.LookPath("node"); err != nil {
		return "", err
	}
	sum := sha256.New()
	files := make(map[string][]byte)
	for _, name := range []string{"package.json", "package-lock.json", ".npmrc"} {
		content, err := os.ReadFile(filepath.Join(folder, name)) // #nosec G304 -- the test names the directory
		if err != nil {
			return "", err
		}
		files[name] = content
		_, _ = fmt.Fprintf(sum, "%s %d\n%s", name, len(content), content)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "goeventstore-npm")
	dir := filepath.Join(cache, hex.EncodeToString(sum.Sum(nil))[:16])
	modules := filepath.Join(dir, "node_modules")
	if _, err := os.Stat(modules); err == nil {
		return modules, nil
	}
	// Install in a temporary directory first, because another test can do the same at this time.
	if err := os.MkdirAll(cache, 0o750); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(cache, "new-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(work) }()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(work, name), content, 0o600); err != nil {
			return "", err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "npm", "ci", "--prefer-offline", "--no-progress", "--no-update-notifier")
	cmd.Dir, cmd.WaitDelay = work, 5*time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("npm ci: %w\n%s", err, out)
	}
	if err := os.Rename(work, dir); err != nil {
		if _, statErr := os.Stat(modules); statErr != nil { // otherwise another test was faster
			return "", err
		}
	}
	return modules, nil
}
