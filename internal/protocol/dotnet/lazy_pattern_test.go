package dotnet

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInitCompilesNoPatterns(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.list=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	require.NoError(t, err)

	line := regexp.MustCompile(`(?m)^init \S+/dotnet @.* (\d+) bytes`).FindSubmatch(trace)
	require.NotNil(t, line, "%s", trace)
	allocated, err := strconv.Atoi(string(line[1]))
	require.NoError(t, err)
	require.Less(t, allocated, 30_000, "the patterns take 300 KB")
}
