package arch_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// compose.yaml must start the versions that docs/maintainers/real-servers.md lists. Their images must have a fixed
// version, and their ports must only be open to this machine and be those of the variables for the conformance tests.
func TestComposeIsWhatContributingSays(t *testing.T) {
	read := func(name string) string {
		b, err := os.ReadFile(filepath.Join("..", "..", "..", name)) // #nosec G304 -- of this repository
		require.NoError(t, err)
		return string(b)
	}
	all := func(text, pattern string) (found []string) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, m[1])
		}
		return found
	}
	compose, page := read("compose.yaml"), read("docs/maintainers/real-servers.md")

	profiles := all(compose, `(?m)^    profiles: \["([^"]+)"\]$`)
	require.GreaterOrEqual(t, len(profiles), 6)
	_, list, _ := strings.Cut(page, "\nProfiles: ")
	list, _, _ = strings.Cut(list, "\n\n")
	require.Equal(t, profiles, all(list, "`([0-9.]+)`"))

	nightly := all(read(".github/workflows/nightly.yml"), `(?m)^ +profile: \[(.*)\]$`)
	require.Equal(t, []string{`"` + strings.Join(profiles, `", "`) + `"`}, nightly, "the workflow tests each server")

	require.Equal(t, profiles, all(compose, `(?m)^  eventstore-(\S+):$`))
	images := all(compose, `(?m)^    image: (?:eventstore/eventstore|kurrentplatform/kurrentdb):(\S+)$`)
	require.Len(t, images, len(profiles))
	for i, image := range images {
		require.Regexp(t, `^(release-)?`+regexp.QuoteMeta(profiles[i])+`(\.\d+)?(-|$)`, image)
	}
	require.Len(t, all(compose, `(?m)^    (environment: \*(?:old|secure|anonymous|grpc|kurrentdb))$`), len(profiles))

	ports := all(compose, `(?m)^    - "([0-9.:]+)"$`)
	require.Equal(t, []string{"127.0.0.1:1113:1113", "127.0.0.1:2113:2113"}, ports)
	for variable, scheme := range map[string]string{"GOEVENTSTORE_TEST_TCP": "tcp://admin:changeit@127.0.0.1:1113", "GOEVENTSTORE_TEST_HTTP": "http://127.0.0.1:2113"} {
		require.Contains(t, compose, variable+"="+scheme)
		require.Contains(t, page, variable+"="+scheme)
	}
}
