package lazy_test

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	_ "github.com/goeventstore/eventstore/admin"
	_ "github.com/goeventstore/eventstore/atomicstore"
	_ "github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	_ "github.com/goeventstore/eventstore/feed"
	_ "github.com/goeventstore/eventstore/listener/sqlstore"
	_ "github.com/goeventstore/eventstore/persistent"
	_ "github.com/goeventstore/eventstore/typed/sqlkeys"
)

// The test program links the library's packages, and reports what their init functions allocate.
func TestTheLibraryCompilesNoPatternsInInit(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.list=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := cmd.CombinedOutput()
	require.NoError(t, err)

	inits := regexp.MustCompile(`(?m)^init (github.com/goeventstore/\S+) @.* (\d+) bytes`).FindAllSubmatch(trace, -1)
	require.NotEmpty(t, inits, "%s", trace)

	total := 0
	for _, line := range inits {
		if bytes.HasSuffix(line[1], []byte("pb")) { // generated code registers its messages
			continue
		}

		allocated, err := strconv.Atoi(string(line[2]))
		require.NoError(t, err)
		t.Logf("%s allocates %d bytes", line[1], allocated)
		total += allocated
	}
	require.Less(t, total, 60_000, "compile a pattern with lazy.Regexp")
}
