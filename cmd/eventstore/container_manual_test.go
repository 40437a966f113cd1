package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// findIn returns the submatches of a pattern in a file.
func findIn(t *testing.T, file, pattern string) []string {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	found := regexp.MustCompile(pattern).FindStringSubmatch(strings.ReplaceAll(string(text), "\r\n", "\n"))
	require.NotNil(t, found, "%s must match %s", file, pattern)
	return found[1:]
}

const containerPage = "../../docs/programs/container.md"

// Docker before 23 uses BuildKit only on request. Podman 4.3 drops the health check in its own format, and a directory
// that only WORKDIR has made.
func TestTheImageIsWrittenForOldEngines(t *testing.T) {
	findIn(t, containerPage, `(?m)^DOCKER_BUILDKIT=1 docker build `)
	findIn(t, containerPage, "`podman build --format docker`")
	findIn(t, "Dockerfile", `AS folders\n(WORKDIR /lib/\w+\nCOPY LICENSE /\n)+\n`)
}

func TestTheProgramOfTheImageIsOnThePath(t *testing.T) {
	copiedTo := findIn(t, "Dockerfile", `(?m)^COPY eventstore .* (\S+)$`)[0]
	path := findIn(t, "Dockerfile", `(?m)^ENV PATH=(\S+)$`)[0]
	require.Equal(t, []string{"$PATH", copiedTo}, strings.Split(path, ":"), "health checks also need sh and curl of the base image")
}

func TestTheImagePrintsItsVersion(t *testing.T) {
	_, want, _ := runProgram(t, "version")
	for _, c := range []struct{ variables, args string }{
		{"", "--version"},
		{"", "--insecure --version --mem-db"},
		{"KURRENTDB_CLUSTER_SIZE=3", "--Version=True"},
	} {
		i := newImage(t, c.variables)
		code, stdout, stderr := runProgram(t, slices.Concat(i.entrypoint, strings.Fields(c.args))...)
		require.Zero(t, code, stderr)
		require.Equal(t, want, stdout, c.args)
	}

	i := newImage(t, "KURRENTDB_MEM_DB=true")
	useFully(t, i.start(t, "--insecure", "--version=false").anonymous(t))
}

// The test takes the variables and the command from the compose file of the manual, and only changes the addresses.
func TestTheComposeFileOfTheManualHasTheWebUI(t *testing.T) {
	variables := findIn(t, containerPage, `environment:\n((?: +- \S+\n)+)`)[0]
	variables = strings.ReplaceAll(variables, "- ", "")
	command := findIn(t, containerPage, `(?m)^ +command: (.*) 0\.0\.0\.0:(\d+)$`)
	findIn(t, containerPage, `- 127\.0\.0\.1:`+command[1]+":"+command[1]+`\n`)
	i := newImage(t, variables)
	args := slices.Concat(strings.Fields(command[0]), []string{"127.0.0.1:0", "--log", "off"})

	address := runUntil(t, false, pageURL, slices.Concat(i.entrypoint, args)...)
	require.Contains(t, get(t, address), "<title>")
	call := openPage(t, address, nil)
	require.Contains(t, call("GET", "streams", "none", ""), `"streams":[`, "an insecure server needs no login")

	i = newImage(t, variables) // the first server still has its directory
	p := i.start(t, args...)
	code, stderr := i.check(t, slices.Concat(args, []string{"--node-port", p.port(t)})...)
	require.Zero(t, code, stderr)
	inside := findIn(t, containerPage, `(?m)^docker compose exec kurrentdb eventstore (.*)$`)[0]
	code, _, stderr = runProgram(t, strings.Fields(strings.NewReplacer("2113", p.port(t), "'", "").Replace(inside))...)
	require.Zero(t, code, stderr)
}
