package main

import (
	"io"
	"maps"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestARefusedReleaseChangesNothing(t *testing.T) {
	needGitAndGo(t)
	broken := smallModules("v0.0.0")
	broken["plugin/otel/broken.go"] = "package p; var _ = missing"
	for _, c := range []struct {
		name, version, want  string
		committed, untracked files
		tags                 []string
		isDetached           bool
	}{
		{name: "no v", version: "0.1.0", want: `"0.1.0" is not a version`},
		{name: "needs another module path", version: "v2.0.0", want: `"v2.0.0" is not a version`},
		{name: "leading zero", version: "v0.01.0", want: `"v0.01.0" is not a version`},
		{name: "not committed", version: "v0.1.0", untracked: files{"new.go": ""}, want: "?? new.go"},
		{name: "tag of a nested module", version: "v0.1.0", tags: []string{"plugin/otel/v0.1.0"}, want: "the tag plugin/otel/v0.1.0 exists"},
		{name: "lower", version: "v0.9.0", tags: []string{"v0.10.0"}, want: "higher version than v0.10.0"},
		{name: "candidate after its release", version: "v0.1.0-rc.2", tags: []string{"v0.1.0"}, want: "higher version than v0.1.0"},
		{name: "no branch", version: "v0.1.0", isDetached: true, want: "run git switch main"},
		{
			name: "nothing new", version: "v0.1.0", committed: files{"CHANGELOG.md": "## v0.0.9"}, tags: []string{"v0.0.9", "v0.1.0-rc.1", "zzz"},
			want: `lacks the heading "## Unreleased"`,
		},
		{name: "a nested module does not build", version: "v0.1.0", committed: broken, want: "undefined: missing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			committed := files{"CHANGELOG.md": unreleased}
			maps.Copy(committed, c.committed)
			repository := newRepository(t, committed, c.tags...)
			writeFiles(t, repository, c.untracked)
			if c.isDetached {
				must(t, repository, nil, "git", "checkout", "--detach")
			}
			state := func() []string {
				return []string{must(t, repository, nil, "git", "show-ref", "--head"), must(t, repository, nil, "git", "status", "--porcelain")}
			}
			before := state()
			require.ErrorContains(t, release(t.Context(), repository, c.version, io.Discard), c.want)
			require.Equal(t, before, state())
		})
	}
}

func TestFileURLs(t *testing.T) {
	require.Equal(t, "file:///opt/go", fileURL(filepath.FromSlash("/opt/go")))
	require.Equal(t, "file:///C:/Users/Ada%20L/C%23", fileURL(filepath.FromSlash("C:/Users/Ada L/C#")))
}

func TestTheOrderOfModules(t *testing.T) {
	chief := module{dir: "chief", requires: []string{rootModule, rootModule + "/plugin/otel"}}
	otel := module{dir: "plugin/otel", requires: []string{rootModule}}
	bench := module{dir: "bench", requires: []string{rootModule}}
	ordered, err := publicInOrder([]module{bench, chief, otel})
	require.NoError(t, err)
	require.Equal(t, []module{otel, chief}, ordered)

	otel.requires = []string{bench.path()}
	_, err = publicInOrder([]module{bench, otel})
	require.ErrorContains(t, err, "plugin/otel requires ["+rootModule+"/bench]")
}
