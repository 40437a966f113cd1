package arch

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// rootLinks lists the modules that the root package may depend on, apart from the standard library.
var rootLinks = []string{
	"google.golang.org/protobuf/...",
	"github.com/google/uuid",
	"github.com/cenkalti/backoff/v4",
}

func TestRootPackageHasFewDependencies(t *testing.T) {
	for _, problem := range checkLinks(list(t, root, "-deps", module)) {
		t.Error(problem)
	}
}

func TestProgramsDoNotLinkTheTestKit(t *testing.T) {
	for dir, program := range map[string]string{".": "cmd/eventstore", "chief": "chief/cmd/chief"} {
		var linked []string
		for _, p := range list(t, filepath.Join(root, dir), "-deps", module+"/"+program) {
			name, _ := ours(p.ImportPath)
			linked = append(linked, name)
			require.False(t, match("internal/testkit/...", name), "%s links %s", program, name)
		}
		require.Contains(t, linked, "conn", "go list did not follow the imports of %s", program)
	}
}

func TestCheckLinks(t *testing.T) {
	got := checkLinks([]listed{
		{ImportPath: "net", Standard: true},
		{ImportPath: module + "/conn"},
		{ImportPath: "google.golang.org/protobuf/proto"},
		{ImportPath: "github.com/google/uuid"},
		{ImportPath: "github.com/cenkalti/backoff/v4"},
		{ImportPath: "github.com/cenkalti/backoff/v5"},
		{ImportPath: "github.com/stretchr/testify/require"},
	})
	require.Equal(t, []string{
		"the root package links github.com/cenkalti/backoff/v5",
		"the root package links github.com/stretchr/testify/require",
	}, got)
}

// checkLinks returns a description of each dependency that the root package must not have.
func checkLinks(deps []listed) []string {
	var problems []string
	for _, d := range deps {
		if _, own := ours(d.ImportPath); own || d.Standard || matchAny(rootLinks, d.ImportPath) {
			continue
		}
		problems = append(problems, "the root package links "+d.ImportPath)
	}
	return problems
}

func TestEventsrcLinksNothingForGroups(t *testing.T) {
	var linked []string
	for _, p := range list(t, root, "-deps", module+"/eventsrc") {
		name, _ := ours(p.ImportPath)
		linked = append(linked, name)
	}
	require.Contains(t, linked, "internal/app/streamcopy")
	require.NotContains(t, linked, "admin")
	require.NotContains(t, linked, "persistent")
}

// CheckFormats takes an interface of its own, so that programs do not link package testing.
func TestTypedDoesNotLinkTesting(t *testing.T) {
	var linked []string
	for _, p := range list(t, root, "-deps", module+"/typed") {
		linked = append(linked, p.ImportPath)
	}
	require.Contains(t, linked, module+"/typed/internal/formats")
	require.NotContains(t, linked, "testing")
}
