package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func commitChangelog(t *testing.T, repository, text string) {
	t.Helper()
	must(t, repository, nil, "git", "config", "user.name", "test")
	must(t, repository, nil, "git", "config", "user.email", "test@example.com")
	require.NoError(t, os.WriteFile(filepath.Join(repository, "CHANGELOG.md"), []byte(text), 0o600))
	must(t, repository, nil, "git", "add", "--all")
	must(t, repository, nil, "git", "commit", "--message=changelog")
}

func TestARefusedReleaseChangesNothing(t *testing.T) {
	for _, c := range []struct {
		name, version, changelog, before, want string
	}{
		{"no v", "0.1.0", unreleased, "", `"0.1.0" is not a version`},
		{"needs another module path", "v2.0.0", unreleased, "", `"v2.0.0" is not a version`},
		{"leading zero", "v0.01.0", unreleased, "", `"v0.01.0" is not a version`},
		{"not committed", "v0.1.0", unreleased, "touch new.go", "?? new.go"},
		{"tag of a nested module", "v0.1.0", unreleased, "git tag plugin/otel/v0.1.0", "the tag plugin/otel/v0.1.0 exists"},
		{"lower", "v0.9.0", unreleased, "git tag v0.10.0", "higher version than v0.10.0"},
		{"candidate after its release", "v0.1.0-rc.2", unreleased, "git tag v0.1.0", "higher version than v0.1.0"},
		{"no branch", "v0.1.0", unreleased, "git checkout --detach", "run git switch main"},
		{"nothing new", "v0.1.0", "## v0.0.9", "git tag v0.0.9; git tag v0.1.0-rc.1; git tag zzz", `lacks the heading "## Unreleased"`},
		{"a nested module does not build", "v0.1.0", unreleased, `
			printf 'module ` + rootModule + `\n\ngo 1.25.0\n' >go.mod; echo 'package eventstore' >doc.go; mkdir chief
			printf 'module ` + rootModule + `/chief\nrequire ` + rootModule + ` v0.0.0\n' >chief/go.mod
			echo 'package chief; var _ = missing' >chief/doc.go; git add .; git commit --message=code`, "undefined: missing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			repository := t.TempDir()
			must(t, repository, nil, "git", "init", "--initial-branch=main")
			commitChangelog(t, repository, c.changelog)
			must(t, repository, nil, "sh", "-ec", c.before)
			state := func() string {
				return must(t, repository, nil, "sh", "-ec", "git show-ref --head; git status --porcelain")
			}
			before := state()
			require.ErrorContains(t, release(t.Context(), repository, c.version, io.Discard), c.want)
			require.Equal(t, before, state())
		})
	}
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
