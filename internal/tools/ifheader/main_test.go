package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// write saves a file whose statements begin on line 3.
func write(t *testing.T, path string, statements ...string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte("package p\nfunc f() {\n"+strings.Join(statements, "\n")+"\n}\n"), 0o600))
}

func TestWhichHeadersAreRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a.go")
	for statement, refused := range map[string]bool{
		"if a = g(); a {}":                  true,
		"if a, err = g(); err != nil {}":    true,
		"if r.err = g(); r.err != nil {}":   true,
		"if n += 2; n > 3 {}":               true,
		"if n++; n > 3 {}":                  true,
		"if a {} else if b = g(); b {}":     true,
		"switch a = g(); {}":                true,
		"switch a = g(); a.(type) {}":       true,
		"go func() { if a = g(); a {} }()":  true,
		"if a {}":                           false,
		"if a, err := g(); err != nil {}":   false,
		"if err = g(); err != nil {}":       false,
		"if _, err = g(); err != nil {}":    false,
		"for a = g(); a; a = g() { a = b }": false,
	} {
		write(t, path, statement)
		lines, err := assignments(path)
		require.NoError(t, err)
		require.Equal(t, refused, len(lines) > 0, statement)
	}
}

func TestOnlyChangedLinesAreChecked(t *testing.T) {
	dir := t.TempDir()
	run := func(args ...string) {
		_, err := git(t.Context(), dir, append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
		require.NoError(t, err)
	}
	run("init")
	write(t, filepath.Join(dir, "größe 1.go"), "if a = 1; a {}", "g()", "if b = 1; b {}")
	write(t, filepath.Join(dir, "moved.go"), "if moved = 1; moved {}")
	write(t, filepath.Join(dir, "removed.go"), "if removed++; removed > 1 {}")
	run("add", ".")
	run("commit", "--no-gpg-sign", "--message", "first")

	write(t, filepath.Join(dir, "größe 1.go"), "h()", "if a = 1; a {}", "g()", "if b = 2; b {}")
	write(t, filepath.Join(dir, "untracked.go"), "if c = 1; c {}")
	run("mv", "moved.go", "renamed.go")
	run("rm", "removed.go")
	problems, err := check(t.Context(), dir, "HEAD")
	require.NoError(t, err)
	const advice = ": the header assigns to an existing variable; put that on a line of its own"
	require.Equal(t, []string{"größe 1.go:6" + advice, "untracked.go:3" + advice}, problems)

	_, err = check(t.Context(), dir, "no-such-commit")
	require.ErrorContains(t, err, "no-such-commit")
}
