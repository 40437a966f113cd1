package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The tests in this file install the last commit of this repository. Changes that are not committed are not part of them.
const root = "../../.."

// runScript runs commands as the manual writes them. On Windows, sh is usually not in PATH, but git comes with one.
func runScript(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	shell, err := exec.LookPath("sh")
	if err != nil {
		shell = must(t, dir, nil, "git", "var", "GIT_SHELL_PATH")
	}
	scripts := t.TempDir() // a file needs no quoting, whose rules differ on Windows
	writeFiles(t, scripts, files{"script": script})
	return must(t, dir, env, shell, "-e", filepath.ToSlash(filepath.Join(scripts, "script")))
}

// executable returns the path of a program that go install has put into dir.
func executable(dir, name string) string {
	if runtime.GOOS == "windows" {
		name += ".exe"
	}
	return filepath.Join(dir, name)
}

func publicModules(t *testing.T) []module {
	t.Helper()
	nested, err := nestedModules(t.Context(), root)
	require.NoError(t, err)
	public, err := publicInOrder(nested)
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(public, func(m module) bool { return m.dir == "chief" }), "%v", public)
	return public
}

// newUser returns the variables of a user who has downloaded no version of this repository.
func newUser(t *testing.T) (home string, env []string) {
	t.Helper()
	home = t.TempDir()
	env, err := emptyModuleCache(t.Context(), home)
	require.NoError(t, err)
	return home, append(env, "GOBIN="+home)
}

// published returns a repository without a working tree, which has the commit of source as its branch main.
func published(t *testing.T, source string) string {
	t.Helper()
	repository := t.TempDir()
	must(t, repository, nil, "git", "init", "--bare", "--initial-branch=main")
	must(t, source, nil, "git", "push", "--follow-tags", repository, "HEAD:refs/heads/main")
	return repository
}

// installBlock returns the first block of code that begins with start, in the README or else on its page about installation.
func installBlock(t *testing.T, language, start string) string {
	t.Helper()
	var pages []byte
	for _, name := range []string{"README.md", "docs/how-to/install.md"} {
		page, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		require.NotRegexp(t, `git config|go env -w`, string(page), "%s must change no global setting", name)
		pages = append(pages, strings.ReplaceAll(string(page), "\r\n", "\n")...)
	}
	found := regexp.MustCompile("(?s)```" + language + "\n(" + start + ".*?)```").FindSubmatch(pages)
	require.NotEmpty(t, found, "the instructions must have a block that begins with %q", start)
	return string(found[1])
}

// pgxstore is the nested module that the README's commands name.
const pgxstore = "listener/pgxstore"

// useEachModule builds a program with each public module, which the shell script get adds to an empty module. The script
// names pgxstore in place of that module. The version of the module and of the root module must contain want.
func useEachModule(t *testing.T, env []string, get, want string) {
	t.Helper()
	for _, m := range publicModules(t) {
		app := t.TempDir()
		must(t, app, env, "go", "mod", "init", "app")
		program := fmt.Sprintf("package main\n\nimport (\n_ %q\n_ %q\n)\n\nfunc main() {}\n", rootModule, m.path())
		require.NoError(t, os.WriteFile(filepath.Join(app, "main.go"), []byte(program), 0o600))
		script := strings.ReplaceAll(get, pgxstore, m.dir)
		if m.dir == "chief" && strings.Contains(get, "-replace") {
			script += strings.ReplaceAll(get, pgxstore, "plugin/otel")
		}
		if m.dir == pgxstore { // its example must compile outside the repository too
			require.NoError(t, os.CopyFS(filepath.Join(app, "example"), os.DirFS(filepath.Join(root, pgxstore, "examples/accounts"))))
		}
		runScript(t, app, env, script+"\ngo mod tidy\ngo build ./...\ngo run .")
		for _, name := range []string{rootModule, m.path()} {
			require.Contains(t, must(t, app, env, "go", "list", "-m", name), want)
		}
	}
}

// go get ignores replace lines, so it needs a version that exists. go mod tidy accepts v0.0.0, which does not.
func TestPublicModulesRequireRealVersions(t *testing.T) {
	needGitAndGo(t)
	for _, m := range publicModules(t) {
		for required, version := range m.versions {
			require.NotRegexp(t, `^v0\.0\.0(-0+-0+)?$`, version, "%s/go.mod must require a commit or a tag of %s", m.dir, required)
		}
	}
}

// The commands of the README run its program, add each public module and install the programs, all from a clone and without a
// change to any global setting.
func TestTheREADMEInstallsFromAClone(t *testing.T) {
	testenv.FullLaneOnly(t)
	needGitAndGo(t)
	repository := filepath.ToSlash(filepath.Join(t.TempDir(), "my clone"))
	must(t, ".", nil, "git", "clone", published(t, root), repository)
	block := func(language, start string) string {
		return strings.ReplaceAll(installBlock(t, language, start), "/path/to/eventstore", repository)
	}

	home, env := newUser(t)
	app := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(app, "main.go"), []byte(block("go", "package main")), 0o600))
	install := block("sh", "go mod init")
	require.Contains(t, runScript(t, app, env, install), "connected")

	replaceRoot := regexp.MustCompile(`go mod edit .*\n`).FindString(install)
	useEachModule(t, env, replaceRoot+block("sh", "go mod edit"), "=> "+repository)

	runScript(t, home, []string{"GOBIN=" + home}, block("sh", "go install"))
	require.FileExists(t, executable(home, "eventstore"))
	require.FileExists(t, executable(home, "chief"))
}

// The manual's commands for a git URL find the last commit of each public module, with the versions that these modules require.
func TestGoGetFromARepository(t *testing.T) {
	testenv.FullLaneOnly(t)
	needGitAndGo(t)
	_, env := newUser(t)
	get := strings.ReplaceAll(installBlock(t, "sh", "export GOPRIVATE"), "GIT_URL", fileURL(published(t, root)))
	useEachModule(t, env, get, must(t, root, nil, "git", "rev-parse", "HEAD")[:12])
}

func TestGoInstallFromARepository(t *testing.T) {
	testenv.FullLaneOnly(t)
	needGitAndGo(t)
	home, env := newUser(t)
	get := strings.ReplaceAll(installBlock(t, "sh", "export GOPRIVATE"), "GIT_URL", fileURL(published(t, root)))
	variables, _, _ := strings.Cut(get, "go get")
	runScript(t, home, env, variables+installBlock(t, "sh", "go install "+rootModule))
	require.FileExists(t, executable(home, "eventstore"))

	rejection := runScript(t, home, env, variables+"! go install "+rootModule+"/chief/cmd/chief@main 2>&1")
	require.Contains(t, rejection, "replace directives")
}

func TestARelease(t *testing.T) {
	testenv.FullLaneOnly(t)
	needGitAndGo(t)
	const version = "v1.999.0" // higher than every real one
	repository := t.TempDir()
	must(t, repository, nil, "git", "clone", "--config", keepLineEndings, published(t, root), ".")
	commitFiles(t, repository, files{"CHANGELOG.md": unreleased + "\n"})
	require.NoError(t, release(t.Context(), repository, version, io.Discard))

	t.Run("the branch is ready for the next change", func(t *testing.T) {
		require.Empty(t, must(t, repository, nil, "git", "status", "--porcelain"))
		require.Contains(t, must(t, repository, nil, "git", "show", version+":CHANGELOG.md"), "## "+version+" (")
		require.NotRegexp(t, `(?m)^[-+]replace`, must(t, repository, nil, "git", "diff", version))
		nested, err := nestedModules(t.Context(), repository)
		require.NoError(t, err)
		for _, m := range nested {
			must(t, filepath.Join(repository, m.dir), []string{"GOWORK=off"}, "go", "mod", "tidy", "-diff")
		}
		must(t, repository, []string{"GOPROXY=off"}, "go", "list", "-deps", "work") // needs no published version
	})

	// install installs the programs and uses each module, without naming the version.
	install := func(t *testing.T, home string, env []string) {
		t.Helper()
		for _, program := range []string{"cmd/eventstore", "chief/cmd/chief"} {
			must(t, home, env, "go", "install", rootModule+"/"+program+"@latest")
			require.Contains(t, must(t, home, env, executable(home, path.Base(program)), "version"), version)
		}
		useEachModule(t, env, "go get "+rootModule+"/"+pgxstore, version)
	}
	gitHome, env := newUser(t)
	require.True(t, t.Run("git URL", func(t *testing.T) {
		must(t, gitHome, env, "git", "config", "--global", "url."+fileURL(published(t, repository))+".insteadOf", "https://"+rootModule)
		install(t, gitHome, append(env, "GOPRIVATE="+rootModule))
	}))

	// A module cache has the files of the proxy protocol. So the proxy serves what the first user has got from git. It has
	// no checksum database, but the first user has checked the dependencies.
	t.Run("module proxy", func(t *testing.T) {
		proxy := httptest.NewServer(http.FileServer(http.Dir(filepath.Join(gitHome, "modules/cache/download"))))
		defer proxy.Close()
		home, env := newUser(t)
		install(t, home, append(env, "GOPROXY="+proxy.URL, "GONOPROXY=none", "GONOSUMDB=*", "GOVCS=*:off"))
	})
}
