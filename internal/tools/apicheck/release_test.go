package apicheck

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// release returns the commit of the last release.
func release(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(textOf(t, "tests/compat/release.txt"))
}

// textOf returns the content of a file, which is named from the root of the repository.
func textOf(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(os.DirFS(root), name)
	require.NoError(t, err)
	return string(text)
}

func TestThePagesNameTheRelease(t *testing.T) {
	commit := release(t)
	for page, want := range map[string]string{
		"CHANGELOG.md":                      "\n## " + commit + " (",
		"docs/how-to/upgrade.md":            "`" + commit + "`, to `main`",
		"docs/maintainers/compatibility.md": "One release counts: " + commit + ".",
	} {
		if !strings.Contains(textOf(t, page), want) {
			t.Errorf("%s lacks %q; docs/maintainers/releasing.md says how to freeze a release", page, want)
		}
	}
}
