// Package manual lets tests run the SQL and the commands that the manual prints.
package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var codeBlock = regexp.MustCompile("(?s)```[a-z]+\n(.*?)```")

// Code returns the first block of code that contains text. page is named from the directory docs, such as
// how-to/read-models.md.
// The test must be in a package directly below tests/external.
func Code(tb testing.TB, page, text string) string {
	tb.Helper()
	content, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", filepath.Clean(page)))
	require.NoError(tb, err)
	blocks := codeBlock.FindAllStringSubmatch(string(content), -1)
	i := slices.IndexFunc(blocks, func(block []string) bool { return strings.Contains(block[1], text) })
	require.GreaterOrEqual(tb, i, 0, "%s has no code with %q", page, text)
	return blocks[i][1]
}
