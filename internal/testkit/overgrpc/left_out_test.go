package overgrpc

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each test of the list must exist, and its package must obey the list.
func TestTheListIsCurrent(t *testing.T) {
	sources := map[string]string{}
	require.NotEmpty(t, omissions())
	for _, o := range omissions() {
		if sources[o.pkg] == "" {
			files, err := filepath.Glob(filepath.Join("../../..", o.pkg, "*_test.go"))
			require.NoError(t, err)
			for _, file := range files {
				b, err := os.ReadFile(file)
				require.NoError(t, err)
				sources[o.pkg] += string(b)
			}
		}
		require.NotEmpty(t, o.reason, o.tests)
		require.Truef(t, regexp.MustCompile(`overgrpc\.LeaveOut\("`+o.pkg+`"\)`).MatchString(sources[o.pkg]), "TestMain of %s must call LeaveOut", o.pkg)
		for _, test := range o.tests {
			name, _, _ := strings.Cut(test, "/")
			require.Truef(t, regexp.MustCompile(`func `+name+`\(`).MatchString(sources[o.pkg]), "%s has no test %s", o.pkg, name)
		}
	}
}
