// Command release prepares a version of the root module and of each public nested module:
//
//	go run ./tests/repo/release v0.1.0
//
// It adds commits to the current branch and tags them. It pushes nothing. It works in a temporary clone, so a failure
// leaves the repository as it was. docs/maintainers/releasing.md has the steps before and after it.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
)

// validVersion matches versions that Go accepts for a module path without /v2.
var validVersion = regexp.MustCompile(`^v[01](\.(0|[1-9][0-9]*)){2}(-[a-z]+(\.(0|[1-9][0-9]*))?)?$`)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := errors.New("give one version, as in: go run ./tests/repo/release v0.1.0")
	if len(os.Args) == 2 {
		err = release(ctx, ".", os.Args[1], os.Stdout)
	}
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// release prepares a version in a clone of the repository, and then pulls its commits and tags.
func release(ctx context.Context, repository, version string, out io.Writer) (err error) {
	if !validVersion.MatchString(version) {
		return fmt.Errorf("%q is not a version of this module; write it as v0.1.0, v1.2.3 or v1.0.0-rc.1", version)
	}
	switch changed, err := run(ctx, repository, nil, "git", "status", "--porcelain"); {
	case err != nil:
		return err
	case changed != "":
		return fmt.Errorf("these files are not committed; commit or remove them:\n%s", changed)
	}
	if tags, _ := run(ctx, repository, nil, "git", "tag", "--list", version, "*/"+version); tags != "" {
		return fmt.Errorf("the version %s has tags already; choose a higher one:\n%s", version, tags)
	}
	branch, err := run(ctx, repository, nil, "git", "symbolic-ref", "--short", "HEAD")
	if err != nil {
		return fmt.Errorf("check out the branch that gets the release: %w", err)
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
	tags, err := c.prepare(ctx, version, out)
	if err != nil {
		return err
	}
	if _, err := run(ctx, repository, nil, "git", "pull", "--ff-only", "--tags", c.path, branch); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "\nNothing is published yet. To publish %s:\n\n  git push --atomic origin %s %s\n",
		version, branch, strings.Join(tags, " "))
	return err
}

// run runs a command in a folder with more environment variables, and returns its standard output.
func run(ctx context.Context, dir string, env []string, command ...string) (string, error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...) // #nosec G204 -- git and go
	cmd.Dir, cmd.Env = filepath.FromSlash(dir), append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s failed in %s: %w\n%s", strings.Join(command, " "), dir, err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
