package sqltest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The README has an excerpt of this program. Each run is a new process, and prints what the program's comment says.
func TestTheReadModelOfTheREADMEContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	const example = "../../../listener/pgxstore/examples/accounts"
	d := postgres(t)
	source, err := os.ReadFile(example + "/main.go")
	require.NoError(t, err)
	dir := t.TempDir()
	program := filepath.Join(dir, "accounts.exe")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-C", example, "-ldflags=-s -w", "-o", program).CombinedOutput()
	require.NoError(t, err, "%s", out)
	run := func(database string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, program)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "DATABASE_URL="+database)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	printed, err := run("")
	require.Error(t, err)
	require.Contains(t, printed, "DATABASE_URL is not set")

	for runs := 1; runs <= 2; runs++ {
		printed, err = run(d.source)
		require.NoError(t, err, printed)
		want := fmt.Sprintf("events handled in this run: 1, counted for account 7: %d\n", runs)
		require.Contains(t, printed, want)
		require.Contains(t, string(source), "//\t"+want)
	}
}
