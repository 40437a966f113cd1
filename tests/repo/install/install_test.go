// Package install_test installs the last commit of this repository as the README says. Changes that are not committed
// are not part of the test.
package install_test

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const (
	module = "github.com/goeventstore/eventstore"
	root   = "../../.."
)

// run runs a command in a folder with more environment variables, and returns its standard output.
func run(t *testing.T, dir string, env []string, command ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s:\n%s", cmd, &stderr)
	return strings.TrimSpace(string(out))
}

// publicModules returns the folders of the nested modules that users can import.
func publicModules(t *testing.T) (dirs []string) {
	t.Helper()
	private := regexp.MustCompile(`^(bench|examples|internal|testdata|tests)/`)
	for _, pattern := range []string{"*/go.mod", "*/*/go.mod"} {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		for _, file := range files {
			if name := strings.TrimPrefix(filepath.ToSlash(file), root+"/"); !private.MatchString(name) {
				dirs = append(dirs, path.Dir(name))
			}
		}
	}
	require.Contains(t, dirs, "chief")
	return dirs
}

// go get ignores replace lines, so it needs a version that exists. go mod tidy accepts v0.0.0, which does not.
func TestPublicModulesRequireRealVersions(t *testing.T) {
	for _, dir := range publicModules(t) {
		text, err := os.ReadFile(filepath.Join(root, dir, "go.mod"))
		require.NoError(t, err)
		require.NotRegexp(t, `(?m)`+module+`\S* v0\.0\.0(-0+-0+)?( |$)`, string(text), "%s/go.mod must require a commit or a tag", dir)
	}
}

// In an empty module, the commands of the README get the root module together with each public module, from a
// repository without tags.
func TestGoGetFromAGitURL(t *testing.T) {
	testenv.FullLaneOnly(t)
	readme, err := os.ReadFile(filepath.Join(root, "README.md"))
	require.NoError(t, err)
	commands := regexp.MustCompile(`(?m)^git config .*/path/to/eventstore.*\n.* go get .*/chief$`).FindString(string(readme))
	require.NotEmpty(t, commands, "README.md must have the commands git config and go get")

	repository := t.TempDir()
	run(t, repository, nil, "git", "init", "--bare", "--initial-branch=main")
	run(t, root, nil, "git", "push", repository, "HEAD:refs/heads/main")
	commit := run(t, root, nil, "git", "rev-parse", "HEAD")[:12]
	// The module cache is new, so that it has no earlier copy of this repository. The usual one serves the dependencies.
	usual := run(t, root, nil, "go", "env", "GOMODCACHE")
	env := []string{
		"GIT_CONFIG_GLOBAL=" + filepath.Join(t.TempDir(), "config"), "GOMODCACHE=" + t.TempDir(),
		"GOPROXY=file://" + usual + "/cache/download," + run(t, root, nil, "go", "env", "GOPROXY"),
		"GOWORK=off", "GOFLAGS=-modcacherw -trimpath -buildvcs=false",
	}
	for _, dir := range publicModules(t) {
		t.Run(dir, func(t *testing.T) {
			app := t.TempDir()
			run(t, app, env, "go", "mod", "init", "app")
			run(t, app, env, "sh", "-ec", strings.NewReplacer("/path/to/eventstore", repository, "/chief", "/"+dir).Replace(commands))
			program := fmt.Sprintf("package main\n\nimport (\n_ %q\n_ %q\n)\n\nfunc main() {}\n", module, module+"/"+dir)
			require.NoError(t, os.WriteFile(filepath.Join(app, "main.go"), []byte(program), 0o600))
			run(t, app, env, "go", "run", ".")
			for _, name := range []string{module, module + "/" + dir} {
				require.Contains(t, run(t, app, env, "go", "list", "-m", name), commit)
			}
			run(t, app, append(env, "GOPRIVATE="+path.Dir(module)), "go", "mod", "tidy")
		})
	}
}
