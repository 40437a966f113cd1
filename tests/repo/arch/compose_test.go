package arch_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each server in compose.yaml must have an image with a fixed version, and the nightly workflow must test it. The servers
// have the default passwords, so their ports must be open only to this machine.
func TestComposePinsItsImages(t *testing.T) {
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
	compose := read("compose.yaml")

	profiles := all(compose, `(?m)^    profiles: \["([^"]+)"\]$`)
	require.GreaterOrEqual(t, len(profiles), 6)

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
}
