package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// unreleased is the heading in CHANGELOG.md that becomes the version.
const unreleased = "## Unreleased"

// keepLineEndings makes git check files out as they are committed, also on Windows. The go command writes only LF.
const keepLineEndings = "core.autocrlf=false"

// clone is the temporary clone in which a version is prepared.
type clone struct {
	path  string
	goEnv []string // makes the go command download the modules of this repository from the clone
}

// newClone clones the repository into the empty directory temp.
func newClone(ctx context.Context, repository, temp string) (*clone, error) {
	c := &clone{path: filepath.Join(temp, "clone")}
	command := []string{"git", "clone", "--config", keepLineEndings}
	for _, key := range []string{"user.name", "user.email"} { // they may be set only for this repository
		if value, _ := run(ctx, repository, nil, "git", "config", key); value != "" {
			command = append(command, "--config", key+"="+value)
		}
	}
	if _, err := run(ctx, repository, nil, append(command, ".", c.path)...); err != nil {
		return nil, err
	}
	env, err := emptyModuleCache(ctx, temp)
	if err != nil {
		return nil, err
	}
	c.goEnv = append(env, "GONOPROXY="+rootModule, "GONOSUMDB="+rootModule)
	_, err = run(ctx, temp, env, "git", "config", "--global", "url."+fileURL(c.path)+".insteadOf", "https://"+rootModule)
	return c, err
}

// fileURL returns the URL of an absolute path. A drive letter needs a slash in front, or it would be the host.
func fileURL(absolute string) string {
	u := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(absolute), "/")}
	return u.String()
}

// emptyModuleCache returns the variables for a new module cache and a new configuration of git in dir. So a version that
// is never published does not stay in the usual cache. That cache still serves the dependencies.
func emptyModuleCache(ctx context.Context, dir string) ([]string, error) {
	usual, err := run(ctx, dir, nil, "go", "env", "GOMODCACHE", "GOPROXY")
	cache, proxy, _ := strings.Cut(usual, "\n")
	return []string{
		"GOMODCACHE=" + filepath.Join(dir, "modules"), "GOPROXY=" + fileURL(cache) + "/cache/download," + proxy,
		"GIT_CONFIG_GLOBAL=" + filepath.Join(dir, "gitconfig"), "GOWORK=off", "GOFLAGS=-modcacherw -trimpath -buildvcs=false",
	}, err
}

// prepare makes the commits of a version, and returns its tags.
//
// go install refuses a module with a replace line. Without that line, go.sum needs the checksum of the required version,
// which exists only after its tag. So each module gets a commit and a tag after the modules that it requires. The last
// commit restores the replace lines, with which the modules are developed together.
func (c *clone) prepare(ctx context.Context, version string, out io.Writer) (tags []string, err error) {
	if err := c.nameInChangelog(version); err != nil {
		return nil, err
	}
	nested, err := nestedModules(ctx, c.path)
	if err != nil {
		return nil, err
	}
	public, err := publicInOrder(nested)
	if err != nil {
		return nil, err
	}
	var restore []step
	for _, m := range append([]module{{dir: "."}}, public...) {
		tag := path.Join(m.dir, version)
		var steps []step
		restore = append(restore, step{m.dir, "git", "checkout", version, "--", "go.mod", "go.sum"})
		for _, required := range m.requires {
			raise := step{m.dir, "go", "mod", "edit", "-require=" + required + "@" + version}
			steps = append(steps, raise, step{m.dir, "go", "mod", "edit", "-dropreplace=" + required})
			restore = append(restore, raise)
		}
		steps = append(steps,
			step{m.dir, "go", "mod", "tidy"},
			step{m.dir, "go", "build", "./..."},
			step{".", "git", "commit", "--all", "--message=release: " + tag},
			step{".", "git", "tag", "--annotate", "--message=" + tag, tag},
			step{"..", "go", "mod", "download", path.Join(rootModule, m.dir) + "@" + version}, // checks the size and the file names
		)
		if err := c.run(ctx, steps); err != nil {
			return nil, err
		}
		tags = append(tags, tag)
		_, _ = fmt.Fprintln(out, "prepared", tag)
	}
	for _, m := range nested { // private modules get the new versions through the public ones
		restore = append(restore, step{m.dir, "go", "mod", "tidy"})
	}
	return tags, c.run(ctx, append(restore, step{".", "git", "commit", "--all", "--message=release: restore the replace lines after " + version}))
}

// step has a directory of the clone, and then the words of a command.
type step []string

func (c *clone) run(ctx context.Context, steps []step) error {
	for _, s := range steps {
		var env []string
		if s[1] == "go" { // git keeps the configuration of the user, who may sign commits and tags
			env = c.goEnv
		}
		if _, err := run(ctx, filepath.Join(c.path, s[0]), env, s[1:]...); err != nil {
			return err
		}
	}
	return nil
}

func (c *clone) nameInChangelog(version string) error {
	file := filepath.Join(c.path, "CHANGELOG.md")
	text, err := os.ReadFile(file) // #nosec G304 -- a file of the clone
	if err != nil {
		return err
	}
	before, after, found := strings.Cut(string(text), unreleased)
	if !found {
		return fmt.Errorf("CHANGELOG.md lacks the heading %q; write below it what %s has", unreleased, version)
	}
	heading := fmt.Sprintf("## %s (%s)", version, time.Now().UTC().Format(time.DateOnly))
	return os.WriteFile(file, []byte(before+heading+after), 0o600) // #nosec G703 -- the same file
}
