package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

const requireCommand = "go run ./tests/repo/release require"

// requireHead makes each public module require the last commit of the modules that it needs. It changes go.mod and go.sum
// files, and commits nothing.
func requireHead(ctx context.Context, repository string, out io.Writer) (err error) {
	nested, err := nestedModules(ctx, repository)
	if err != nil {
		return err
	}
	public, err := publicInOrder(nested)
	if err != nil {
		return err
	}
	head, err := run(ctx, repository, nil, "git", "rev-parse", "HEAD")
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "release")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	c, err := newClone(ctx, repository, temp)
	if err != nil {
		return err
	}

	for _, m := range public {
		for _, required := range m.requires {
			// The go command chooses the pseudo-version, which depends on the tags before the commit.
			version, err := run(ctx, temp, c.goEnv, "go", "list", "-m", "-f={{.Version}}", required+"@"+head)
			if err != nil {
				return err
			}
			_, err = run(ctx, filepath.Join(repository, m.dir), nil, "go", "mod", "edit", "-require="+required+"@"+version)
			if err != nil {
				return err
			}
			_, _ = fmt.Fprintln(out, m.dir, "requires", required, version)
		}
	}
	for _, m := range nested { // private modules get the new versions through the public ones
		_, err = run(ctx, filepath.Join(repository, m.dir), []string{"GOWORK=off"}, "go", "mod", "tidy")
		if err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(out, "\nCommit these changes. The commit %.12s must reach %s as it is, so do not amend, rebase or squash it.\n", head, branch)
	return err
}

// printLag prints a reminder if a public module requires an older state of another module than the last commit has.
// That is not an error, because no commit can name itself.
func printLag(ctx context.Context, repository string, out io.Writer) error {
	nested, err := nestedModules(ctx, repository)
	if err != nil {
		return err
	}
	public, err := publicInOrder(nested)
	if err != nil {
		return err
	}
	var lags []string
	for _, m := range public {
		for _, required := range m.requires {
			version := m.versions[required]
			commits, err := commitsAfter(ctx, repository, required, version, nested)
			switch {
			case err != nil:
				lags = append(lags, fmt.Sprintf("%s requires %s %s, which this clone does not have", m.dir, required, version))
			case commits != "0":
				lags = append(lags, fmt.Sprintf("%s requires %s %s; later commits that change it: %s", m.dir, required, version, commits))
			}
		}
	}
	if len(lags) == 0 {
		return nil
	}
	_, err = fmt.Fprintf(out, "REMINDER: go get of a nested module selects old code.\n  %s\nTo require the last commit, run: %s\n",
		strings.Join(lags, "\n  "), requireCommand)
	return err
}

// pseudoVersion matches the end of a version that names a commit.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

// commitsAfter returns how many commits have changed a module since one of its versions. Documents do not count, and
// neither do the requirements of nested modules, which the commit after requireHead changes.
func commitsAfter(ctx context.Context, repository, modulePath, version string, nested []module) (string, error) {
	dir := strings.TrimPrefix(strings.TrimPrefix(modulePath, rootModule), "/")
	revision := path.Join(dir, version)
	found := pseudoVersion.FindStringSubmatch(version)
	if found != nil {
		revision = found[1]
	}
	command := []string{"git", "rev-list", "--count", revision + "..HEAD", "--", cmp.Or(dir, "."), ":!*.md", ":!*/go.mod", ":!*/go.sum"}
	for _, m := range nested {
		if m.dir != dir {
			command = append(command, ":!"+m.dir)
		}
	}
	return run(ctx, repository, nil, command...)
}
