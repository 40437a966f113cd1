package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

// The README has an excerpt of this program. Each run is a new process, and prints what the program's comment says.
func TestTheReadModelOfTheREADMEContinuesAfterARestart(t *testing.T) {
	t.Parallel()
	database := postgres.Run(t).Source("postgres")
	source, err := os.ReadFile("main.go")
	require.NoError(t, err)
	dir := t.TempDir()
	program := filepath.Join(dir, "accounts.exe")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program).CombinedOutput()
	require.NoError(t, err, "%s", out)
	run := func(url string) (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, program)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "DATABASE_URL="+url)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	printed, err := run("")
	require.Error(t, err)
	require.Contains(t, printed, "DATABASE_URL is not set")

	for runs := 1; runs <= 2; runs++ {
		printed, err = run(database)
		require.NoError(t, err, printed)
		want := fmt.Sprintf("events handled in this run: 1, counted for account 7: %d\n", runs)
		require.Contains(t, printed, want)
		require.Contains(t, string(source), "//\t"+want)
	}
}
