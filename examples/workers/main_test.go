package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// exitAtOnce is a target with which a worker of the test binary exits with status 0.
const exitAtOnce = "exit-at-once"

// The program starts itself as a worker. In a test that is the test binary, which then runs main.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == workerCommand {
		if !slices.Contains(os.Args, exitAtOnce) {
			main()
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// The second worker processes the order that the killed worker had begun, and all others that it had not acknowledged.
func TestTheWorkSurvives(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args := []string{"-orders", "700"}
	if target := testenv.TCP.Get(); target != "" {
		args = append(args, "-connect", target)
	}
	var out bytes.Buffer
	require.NoError(t, run(ctx, args, &out))
	killed := regexp.MustCompile(`^worker 1, process ([0-9]+), was killed in the middle of order ([0-9]+)\n`).FindStringSubmatch(out.String())
	require.NotNil(t, killed, out.String())
	require.NotEqual(t, fmt.Sprint(os.Getpid()), killed[1])
	require.Regexp(t, `\norder `+killed[2]+` was done by worker 2, at retry [1-9]\n700 of 700 orders done, [0-9]+ of them more than once\n$`, out.String())
}

func TestAWorkerThatEndsTooEarlyIsAnError(t *testing.T) {
	b := &orderLog{orders: 1, done: make(map[int64][]entry)}
	err := runWorkers(t.Context(), "nonsense://127.0.0.1", "s", b, io.Discard, nil)
	require.ErrorContains(t, err, "exited before all orders were processed: exit status 1")
	require.ErrorContains(t, run(t.Context(), []string{"-orders", "99"}, io.Discard), "-orders must be at least 100, got 99")
}

func TestAWorkerThatEndsTooEarlyWithStatusZeroHasAReadableError(t *testing.T) {
	b := &orderLog{orders: 1, done: make(map[int64][]entry)}
	err := runWorkers(t.Context(), exitAtOnce, "s", b, io.Discard, nil)
	require.Error(t, err)
	require.Regexp(t, `^worker [12] exited before all orders were processed$`, err.Error())
}
