package examples_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// blocksOfTheProgram is the number of Go blocks with which the README begins, and which a reader puts into one program.
const blocksOfTheProgram = 6

// buildProgramOfTheREADME continues main as a reader does. Its argument chooses one of the three sections that never end.
func buildProgramOfTheREADME(t *testing.T) (executable string) {
	t.Helper()
	var blocks []string
	for _, block := range codeBlock.FindAllStringSubmatch(page(t, "../README.md"), blocksOfTheProgram) {
		blocks = append(blocks, block[1])
	}

	const end = "}\n\nfunc check("
	consumers := fmt.Sprintf("switch os.Args[1] {\ncase %q:\n%scase %q:\n%scase %q:\n%s}\n",
		"subscription", blocks[3], "listener", blocks[4], "persistent", blocks[5])
	imports := `import (
		"os"
		"github.com/goeventstore/eventstore/listener"
		"github.com/goeventstore/eventstore/persistent"
		"github.com/goeventstore/eventstore/subscription"`
	program := strings.NewReplacer("import (", imports, end, blocks[1]+blocks[2]+consumers+end).Replace(blocks[0])

	dir := t.TempDir()
	source := filepath.Join(dir, "main.go")
	require.NoError(t, os.WriteFile(source, []byte(program), 0o600))
	executable = filepath.Join(dir, "myapp.exe")
	goTool(t, []string{source}, "build", "-ldflags=-s -w", "-o", executable)
	return executable
}

// firstLinesOf runs a program until it has printed count lines.
func firstLinesOf(t *testing.T, count int, executable, argument string) (lines []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, executable, argument)
	cmd.Stderr = t.Output()
	output, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	scanner := bufio.NewScanner(output)
	for len(lines) < count && scanner.Scan() {
		lines = append(lines, scanner.Text())
	}
	cancel()
	require.Error(t, cmd.Wait(), "the program waits for new events, so it must have been killed")
	require.Len(t, lines, count)
	return lines
}

func TestTheProgramOfTheREADMERuns(t *testing.T) {
	executable := buildProgramOfTheREADME(t)
	read := []string{`0 opened {"Owner":"Ada"}`, `1 deposited {"Cents":500}`}
	require.Contains(t, page(t, "../README.md"), "```text\n"+strings.Join(read, "\n")+"\n```")

	for consumer, want := range map[string][]string{
		"subscription": {"0 opened", "1 deposited"},
		"listener":     {"account-7 opened", "account-7 deposited"},
		"persistent":   {"0 opened", "1 deposited"},
	} {
		lines := firstLinesOf(t, 5, executable, consumer)
		require.Equal(t, []string{"connected", read[0], read[1]}, lines[:3], consumer)
		require.ElementsMatch(t, want, lines[3:], consumer) // a worker handles both events at once
	}
}

func TestAnAccountIsOpenedOnce(t *testing.T) {
	external := eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL"))
	client := eventstoretest.Run(t, external).Client(t)
	stream := "account-" + rand.Text()

	_, err := client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("opened", nil))
	require.NoError(t, err)

	_, err = client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("opened", nil))
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
}

func TestTheConnectionStringsOfTheREADME(t *testing.T) {
	var schemes []string
	for _, found := range regexp.MustCompile("`(\\w+://user[^`]+)`").FindAllStringSubmatch(page(t, "../README.md"), -1) {
		target, err := eventstore.ParseTarget(found[1])
		require.NoError(t, err)
		schemes = append(schemes, target.Scheme)
	}
	require.Equal(t, []string{"tcp", "gossip", "kurrentdb", "kurrentdb+discover"}, schemes)
}
