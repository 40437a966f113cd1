package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// smallRepository returns a repository in which chief requires the root module and plugin/otel, in this version.
func smallRepository(t *testing.T, version string) string {
	t.Helper()
	repository := t.TempDir()
	must(t, repository, []string{"ROOT=" + rootModule, "VERSION=" + version, "GOWORK=off"}, "sh", "-ec", `
		git init --initial-branch=main; mkdir -p plugin/otel chief bench
		printf 'module %s\n\ngo 1.25.0\n' $ROOT >go.mod; echo 'package eventstore' >doc.go
		for dir in plugin/otel chief bench; do
			printf 'module %s\n\ngo 1.25.0\n' $ROOT/$dir >$dir/go.mod; echo 'package p' >$dir/doc.go
		done
		needs() {
			go mod edit -require=$ROOT$2@$VERSION -replace=$ROOT$2=$3 $1/go.mod; echo "import _ \"$ROOT$2\"" >>$1/doc.go
		}
		needs plugin/otel '' ../..; needs chief '' ../; needs chief /plugin/otel ../plugin/otel; needs bench '' ../`)
	commitChangelog(t, repository, unreleased)
	return repository
}

func lagOf(t *testing.T, repository string) string {
	t.Helper()
	var out strings.Builder
	require.NoError(t, printLag(t.Context(), repository, &out))
	return out.String()
}

func TestRequiringTheLastCommitEndsTheReminder(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, version, tag, lag, raised string }{
		{"before a release", "v0.0.0-20260101000000-0123456789ab", "", "which this clone does not have", `v0\.0\.0-`},
		{"after a release", "v0.1.0", "git tag v0.1.0; git tag plugin/otel/v0.1.0", "later commits that change it: 1", `v0\.1\.1-0\.`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			repository := smallRepository(t, c.version)
			change := func(file string) {
				must(t, repository, nil, "sh", "-ec", "echo >>"+file+"; git commit --all --message=change")
			}
			must(t, repository, nil, "sh", "-ec", c.tag)
			change("doc.go")
			require.Contains(t, lagOf(t, repository), c.lag)
			require.Contains(t, lagOf(t, repository), requireCommand)

			head := must(t, repository, nil, "git", "rev-parse", "HEAD")[:12]
			require.NoError(t, requireHead(t.Context(), repository, io.Discard))
			require.Equal(t, "chief/go.mod\nplugin/otel/go.mod", must(t, repository, nil, "git", "diff", "--name-only", "chief", "plugin"))
			nested, err := nestedModules(t.Context(), repository)
			require.NoError(t, err)
			require.Len(t, nested, 3)
			require.Equal(t, c.version, nested[0].versions[rootModule], "bench is private")
			for _, m := range nested[1:] {
				for _, version := range m.versions {
					require.Regexp(t, "^"+c.raised+`\d{14}-`+head+"$", version, m.dir)
				}
			}
			change("CHANGELOG.md") // with the new requirements
			change("chief/doc.go") // no module requires it
			require.Empty(t, lagOf(t, repository))

			change("plugin/otel/doc.go")
			require.Regexp(t, `code\.\n  chief requires \S+/plugin/otel \S+; later commits that change it: 1\nTo `, lagOf(t, repository))
			change("doc.go")
			change("go.mod")
			require.Equal(t, 2, strings.Count(lagOf(t, repository), "change it: 2\n"), "both modules require the root")
		})
	}
}
