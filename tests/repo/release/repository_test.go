package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func needGitAndGo(t *testing.T) {
	t.Helper()
	for _, program := range []string{"git", "go"} {
		_, err := exec.LookPath(program)
		if err != nil {
			testenv.Missing(t, fmt.Errorf("install %s: %w", program, err))
		}
	}
}

func must(t *testing.T, dir string, env []string, command ...string) string {
	t.Helper()
	out, err := run(t.Context(), dir, env, command...)
	require.NoError(t, err)
	return out
}

// files has the content of files by their paths, with slashes.
type files map[string]string

func writeFiles(t *testing.T, dir string, all files) {
	t.Helper()
	for name, text := range all {
		file := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	}
}

func commitFiles(t *testing.T, repository string, all files) {
	t.Helper()
	writeFiles(t, repository, all)
	must(t, repository, nil, "git", "config", "user.name", "test")
	must(t, repository, nil, "git", "config", "user.email", "test@example.com")
	must(t, repository, nil, "git", "add", "--all")
	must(t, repository, nil, "git", "commit", "--message=change")
}

// newRepository returns a repository with one commit, which has these files and tags.
func newRepository(t *testing.T, all files, tags ...string) string {
	t.Helper()
	repository := t.TempDir()
	must(t, repository, nil, "git", "init", "--initial-branch=main")
	commitFiles(t, repository, all)
	for _, tag := range tags {
		must(t, repository, nil, "git", "tag", tag)
	}
	return repository
}

// smallModules returns modules that require each other in this version: all require the root, and chief also plugin/otel.
func smallModules(version string) files {
	all := files{"CHANGELOG.md": unreleased + "\n"}
	for dir, replacements := range map[string][]string{".": nil, "plugin/otel": {"../.."}, "chief": {"../", "../plugin/otel"}, "bench": {"../"}} {
		goMod, source := path.Join(dir, "go.mod"), path.Join(dir, "doc.go")
		all[goMod] = fmt.Sprintf("module %s\n\ngo 1.27.0\n", path.Join(rootModule, dir))
		all[source] = "package p\n"
		for _, replacement := range replacements {
			required := path.Join(rootModule, dir, replacement)
			all[goMod] += fmt.Sprintf("\nrequire %s %s\n\nreplace %[1]s => %[3]s\n", required, version, replacement)
			all[source] += fmt.Sprintf("import _ %q\n", required)
		}
	}
	return all
}
