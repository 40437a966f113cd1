// Package kills helps tests that kill processes. Such a test starts its own program again, with an environment
// variable that says what to do.
package kills

import (
	"bufio"
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// Plan says how often a test kills a process. Random decides when. The same seed gives the same random numbers, but
// the processes may still run differently.
type Plan struct {
	Kills  int
	Seed   uint64
	Random *rand.Rand
}

// Make makes the plan of a test. The environment variable KILLS overrides def, and SEED sets the seed, which is
// random by default. If the test fails, the log says how to repeat it.
func Make(tb testing.TB, def int) Plan {
	tb.Helper()
	p := Plan{Kills: def, Seed: uint64(time.Now().UnixNano() % 1e6)}
	var err error
	if s := os.Getenv("KILLS"); s != "" {
		if p.Kills, err = strconv.Atoi(s); err != nil {
			tb.Fatalf("KILLS: %v", err)
		}
	}
	if s := os.Getenv("SEED"); s != "" {
		if p.Seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			tb.Fatalf("SEED: %v", err)
		}
	}
	p.Random = rand.New(rand.NewPCG(p.Seed, 0)) // #nosec G404 -- the numbers must be reproducible
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("to repeat this, run in the folder of the test: SEED=%d KILLS=%d go test -run '^%s$' -count=10 .", p.Seed, p.Kills, tb.Name())
		}
	})
	return p
}

// Process is another process with the program of the test.
type Process struct {
	*exec.Cmd
	Lines  *bufio.Scanner // of the standard output
	Stderr bytes.Buffer   // complete after Wait
}

// Start starts the program of the test with an environment variable ("NAME=value"). The standard input of the new
// process ends with the process of the test, and the new process should then end too. When ctx ends, the process
// prints its goroutines and is killed.
func Start(tb testing.TB, ctx context.Context, variable string, args ...string) *Process { //nolint:revive // tb comes first
	tb.Helper()
	program, err := os.Executable()
	if err != nil {
		tb.Fatal(err)
	}
	p := &Process{Cmd: exec.CommandContext(ctx, program, args...)} // #nosec G204 -- it is the program of the test
	p.Env = append(os.Environ(), variable)
	p.Cmd.Stderr = &p.Stderr
	p.Cancel = func() error { return p.Process.Signal(syscall.SIGQUIT) }
	p.WaitDelay = 5 * time.Second
	out, err := p.StdoutPipe()
	if err != nil {
		tb.Fatal(err)
	}
	if _, err = p.StdinPipe(); err != nil {
		tb.Fatal(err)
	}
	if err := p.Start(); err != nil {
		tb.Fatal(err)
	}
	p.Lines = bufio.NewScanner(out)
	return p
}

// Kill kills the process. Wait returns when it has ended.
func (p *Process) Kill() { _ = p.Process.Kill() }

// ExitCode returns the exit code of a killed process. Windows has no signals, and Go ends the process with the code 1 there.
func ExitCode() int {
	if runtime.GOOS == "windows" {
		return 1
	}
	return -1
}
