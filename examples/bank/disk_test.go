package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// When this variable is set, the test binary runs the bank until its standard input ends. The tests that kill the bank
// start it this way.
const bankVariable = "BANK_TEST_PROCESS"

func TestMain(m *testing.M) {
	if os.Getenv(bankVariable) == "" {
		goleak.VerifyTestMain(m)
		return
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(3)
	}()
	main()
	os.Exit(0)
}

func TestASecondStartHasNothingToDo(t *testing.T) {
	target, folder := startServer(t), filepath.Join(t.TempDir(), "made", "when", "needed")
	first := table(t, "-events", "2000", "-seed", "7", "-connect", target, "-db", folder)
	require.Equal(t, table(t, "-events", "2000", "-seed", "7"), first, "the same table as in memory")
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), []string{"-connect", target, "-db", folder}, &out))
	require.Contains(t, out.String(), "\nresuming: 2000 of 2000 events are written, and 2000 are in the balances\n")
	require.Contains(t, out.String(), "\nwrote 0 events")
	require.Equal(t, first, cut(out.String()))

	for _, other := range [][]string{{"-seed", "8"}, {"-events", "2001"}} {
		err := run(t.Context(), append(other, "-connect", target, "-db", folder), &out)
		require.EqualError(t, err, folder+" contains a run with -seed 7 -events 2000: use these values or another directory")
	}
}

func TestTheNextRunFinishesAnInterruptedOne(t *testing.T) {
	t.Parallel()
	target, folder := startServer(t), t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	client, err := connect(ctx, target)
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	d, err := openDisk(folder)
	require.NoError(t, err)
	p, projected, err := d.startOrResume(plan{Category: "bankinterrupted", Seed: 7, Events: 2000}, nil)
	require.NoError(t, err)
	require.Zero(t, projected)
	require.NoError(t, write(ctx, client, p, nil))

	// The read model handles three batches and stops.
	followed := make(chan error, 1)
	go func() { followed <- d.follow(ctx, client, plan{Category: p.Category, Events: 1500}) }()
	require.NoError(t, <-followed)
	_, _, err = d.startOrResume(p, nil)
	require.NoError(t, err)
	_, err = openDisk(folder)
	require.EqualError(t, err, filepath.Join(folder, "bank.db")+" is open in another process")
	require.NoError(t, d.Close())

	var out bytes.Buffer
	require.NoError(t, run(ctx, []string{"-connect", target, "-db", folder}, &out))
	require.Contains(t, out.String(), "category bankinterrupted\nresuming: 2000 of 2000 events are written, and 1500 are in the balances\n")
	require.Equal(t, table(t, "-events", "2000", "-seed", "7"), cut(out.String()))
}

// A process is killed after it has sent a batch. The next process reads the stream before the server has stored the
// batch, and sends it again.
func TestABatchThatArrivesLateIsNotWrittenTwice(t *testing.T) {
	client, err := connect(t.Context(), startServer(t))
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	p := plan{Category: "banklate", Seed: 1, Events: 1200}
	var lengths map[string]int
	for range 2 {
		require.NoError(t, write(t.Context(), client, p, nil))
		var all int
		lengths, all, err = lengthsOf(t.Context(), client, p)
		require.NoError(t, err)
		require.Equal(t, p.Events, all)
	}
	// One account seems to have no events, another is missing.
	delete(lengths, "account-02")
	lengths["account-03"] = 0
	require.NoError(t, write(t.Context(), client, p, lengths))
	_, all, err := lengthsOf(t.Context(), client, p)
	require.NoError(t, err)
	require.Equal(t, p.Events, all)
}

// The embedded server stores its events in the directory of the balances, and the next start finds both.
func TestTheFolderAlsoHasTheEvents(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "made")
	first := table(t, "-events", "2000", "-seed", "7", "-db", folder)
	require.Equal(t, table(t, "-events", "2000", "-seed", "7"), first, "the same table as in memory")
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), []string{"-db", folder}, &out))
	require.Contains(t, out.String(), "\nresuming: 2000 of 2000 events are written, and 2000 are in the balances\n")
	require.Equal(t, first, cut(out.String()))
}

// The samples are directories that the bank of each released commit has left, after a whole run and after a kill.
func TestADirectoryOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"c3d9a2b7", "2c300d75"} {
		for sample, events := range map[string]string{"finished": "60", "killed": "1200"} {
			t.Run(commit+"/"+sample, func(t *testing.T) {
				dir := t.TempDir()
				for _, file := range []string{"bank.db", "eventstore.db"} {
					unpack(t, filepath.Join("../../testdata/formats", commit, "bank", sample, file+".gz"), filepath.Join(dir, file))
				}
				want := table(t, "-events", events, "-seed", "7")
				require.Equal(t, want, table(t, "-db", dir))
				var out bytes.Buffer
				require.NoError(t, run(t.Context(), []string{"-db", dir}, &out))
				require.Contains(t, out.String(), "and "+events+" are in the balances\n")
				require.Equal(t, want, cut(out.String()))
			})
		}
	}
}

func unpack(t *testing.T, from, to string) {
	t.Helper()
	packed, err := os.ReadFile(from)
	require.NoError(t, err)
	r, err := gzip.NewReader(bytes.NewReader(packed))
	require.NoError(t, err)
	content, err := io.ReadAll(r)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(to, content, 0o600))
}

// The bank is killed again and again until it finishes. Its table is the same as without kills. KILLS sets the highest
// number of kills, and SEED their times.
func TestAKilledRunEndsWithTheSameTable(t *testing.T) {
	t.Parallel()
	t.Run("another server", func(t *testing.T) { killedRun(t, "-connect", startServer(t)) })
	t.Run("embedded server", func(t *testing.T) { killedRun(t) })
}

func killedRun(t *testing.T, args ...string) {
	t.Helper()
	plan := kills.Make(t, testenv.ByLane(4, 10))
	require.Greater(t, plan.Kills, 1, "KILLS: only the second process continues a run")
	events := strconv.Itoa(2000 * plan.Kills) // more than a process writes in a few milliseconds
	args = append(args, "-events", events, "-seed", fmt.Sprint(plan.Seed), "-db", "")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute+2*time.Second*time.Duration(plan.Kills))
	defer cancel()

	var progress []string
	// A run can finish before its second process is killed. Then the test begins again in a new directory, until ctx ends.
	for len(progress) == 0 {
		args[len(args)-1] = t.TempDir()
		longest := 20 * time.Millisecond
		for range plan.Kills {
			if len(progress) == 0 { // on a slow machine the process needs more time to begin
				longest += 20 * time.Millisecond
			}
			out, killed := runProcess(t, ctx, plan.Random, longest, args)
			if !killed {
				break
			}
			if _, line, ok := strings.Cut(out, "resuming: "); ok {
				line, _, _ = strings.Cut(line, "\n")
				progress = append(progress, line)
			}
		}
	}
	out, _ := runProcess(t, ctx, nil, 0, args)
	require.Equal(t, table(t, "-events", events, "-seed", fmt.Sprint(plan.Seed)), cut(out))
	t.Logf("seed %d: %d processes continued a run and were killed:\n%s", plan.Seed, len(progress), strings.Join(progress, "\n"))
}

// runProcess runs the bank as a process. If random is not nil, it kills the process after a random time of at most
// longest.
func runProcess(t *testing.T, ctx context.Context, random *rand.Rand, longest time.Duration, args []string) (out string, killed bool) { //nolint:revive // t comes first
	t.Helper()
	p := kills.Start(t, ctx, bankVariable+"=1", args...)
	for began := false; p.Lines.Scan(); {
		out += p.Lines.Text() + "\n"
		if random != nil && !began {
			began = true
			timer := time.AfterFunc(time.Duration(random.Int64N(int64(longest))), p.Kill)
			defer timer.Stop()
		}
	}
	err := p.Wait()
	require.NoError(t, ctx.Err(), "the process hangs: %s", &p.Stderr)
	if random != nil && err != nil {
		require.Equal(t, kills.ExitCode(), p.ProcessState.ExitCode(), "%s", &p.Stderr)
		return out, true
	}
	require.NoError(t, err, "%s", &p.Stderr)
	return out, false
}
