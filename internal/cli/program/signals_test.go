//go:build unix

package program

import (
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// caseVariable makes the test a program that plays the case with this index.
const caseVariable = "GOEVENTSTORE_TEST_SIGNAL_CASE"

func TestAProgramDiesOfCtrlCSoThatItsScriptStops(t *testing.T) {
	cases := []struct {
		signal               syscall.Signal
		code                 int
		runsUntilInterrupted bool
		want                 string
	}{
		{signal: syscall.SIGINT, code: 1, want: "signal: interrupt"},
		{signal: syscall.SIGINT, code: 141, want: "signal: interrupt"}, // Ctrl-C has killed the reader of its output first
		{signal: syscall.SIGINT, code: 0, want: "signal: interrupt"},   // or the writer of its input
		{signal: syscall.SIGINT, code: 1, runsUntilInterrupted: true, want: "signal: interrupt"},
		{signal: syscall.SIGINT, code: 0, runsUntilInterrupted: true, want: "exit status 0"},
		{signal: syscall.SIGTERM, code: 1, want: "exit status 1"},
	}

	if i, err := strconv.Atoi(os.Getenv(caseVariable)); err == nil {
		ctx, signals := CatchSignals()
		require.NoError(t, syscall.Kill(os.Getpid(), cases[i].signal))
		<-ctx.Done()
		signals.Exit(cases[i].code, cases[i].runsUntilInterrupted)
	}

	// If this test is a background job, the programs would otherwise inherit SIGINT as ignored.
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, os.Interrupt)
	defer signal.Stop(caught)

	executable, err := os.Executable()
	require.NoError(t, err)
	for i, c := range cases {
		cmd := exec.CommandContext(t.Context(), executable, "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), caseVariable+"="+strconv.Itoa(i), "GORACE=atexit_sleep_ms=0")
		out, _ := cmd.CombinedOutput()
		require.Equal(t, c.want, cmd.ProcessState.String(), "%+v: %s", c, out)
	}
}
