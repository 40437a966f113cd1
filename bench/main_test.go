package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The program starts itself as a server or contender. In a test that is the test binary.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && roles[os.Args[1]] != nil {
		if err := roles[os.Args[1]](); err != nil {
			_, _ = fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// Every contender that can be built runs every case, first with the embedded server and then with the canned one. The
// fast lane has one case of each kind, and does not build the other client.
func TestEveryContenderDoesEveryCase(t *testing.T) {
	t.Chdir(testenv.ByLane(t.TempDir(), ".")) // the program builds the other client only in its own directory
	names := testenv.ByLane("append1,async1024,read256borrowed,persistent", "")
	chosen, err := choose(names)
	require.NoError(t, err)
	var progress, out strings.Builder
	require.NoError(t, run([]string{"-strict", "-json", "-rounds", "1", "-time", "20ms", "-case", names}, &out, &progress))
	var rows []map[string]any
	require.NoError(t, json.Unmarshal([]byte(out.String()), &rows))
	require.Len(t, rows, 2*len(chosen))
	for _, r := range rows {
		if r["error"] != nil {
			require.Equal(t, peer, r["contender"])
			require.ErrorContains(t, errors.New(r["error"].(string)), errNotBuilt.Error())
			continue
		}
		require.Positive(t, r["ops_per_s"], "%v", r)
		require.Positive(t, r["cpu_us_per_op"], "%v", r)
		require.Contains(t, r, "allocs_per_op")
		require.Contains(t, r, "ratio_to_peer")
	}
}

// The fast lane has one case, and does not build the official client.
func TestCasesOverGRPC(t *testing.T) {
	t.Chdir(testenv.ByLane(t.TempDir(), "."))
	names := testenv.ByLane("grpc/short", "grpc/long,grpc/short,grpc/append1,grpc/append64,catchup/stream/0ms/new,catchup/sparse/2ms/used")
	var progress, out strings.Builder
	require.NoError(t, run([]string{"-strict", "-json", "-rounds", "1", "-time", "20ms", "-case", names}, &out, &progress))
	var rows []row
	require.NoError(t, json.Unmarshal([]byte(out.String()), &rows))
	require.Len(t, rows, 2*len(strings.Split(names, ","))+strings.Count(names, "/used"))
	for _, r := range rows {
		require.True(t, r.CPUPerOp > 0 || r.Contender == official && strings.Contains(r.Error, errNotBuilt.Error()), "%+v", r)
	}
}

// A contender that reports more operations than the server has received is an error.
func TestWhatTheServerHasNotSeen(t *testing.T) {
	for _, server := range []string{cannedServer, embeddedServer} {
		for _, c := range []benchCase{cases[0], {"read", reads(16, false)}, {"group", group(8)}} {
			if server == embeddedServer && c.task.Read {
				continue // the contender checks every event there
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			b, err := start(ctx, &target{kind: server}, &c.task)
			require.NoError(t, err)
			task := c.task
			task.Contender, task.Count = library, 2
			task.Addr, task.User, task.Password, task.Stream = b.addr, b.user, b.password, b.stream
			r, err := runContender(ctx, &task, "")
			require.NoError(t, err)
			r.Ops++
			require.Error(t, b.check(ctx, &task, &r))
			require.NoError(t, b.close(ctx))
			cancel()
		}
	}
}

func TestAContenderThatFails(t *testing.T) {
	took := func(ops int64) []contend.Result {
		return []contend.Result{{Ops: ops, Elapsed: time.Second, Cost: contend.Cost{CPU: time.Second, Allocs: 5}, P50: time.Microsecond}}
	}
	r := &results{
		cases: cases[:1], server: new(target), loads: [2]string{"1 2 3", "4 5 6"},
		bench: map[string]map[string]*entry{"append1": {
			library: {rounds: took(100)}, peer: {err: errors.New("dropped")},
		}},
	}
	require.EqualError(t, r.failures(), "gesclient in append1: dropped")
	var out strings.Builder
	require.NoError(t, r.table(&out))
	require.Contains(t, out.String(), "FAILS")
	require.Contains(t, out.String(), "dropped")
	require.NotContains(t, out.String(), "NaN")
	out.Reset()
	require.NoError(t, r.json(&out))
	var rows []row
	require.NoError(t, json.Unmarshal([]byte(out.String()), &rows))
	require.Nil(t, rows[0].RatioToPeer)
	require.InDelta(t, 0.05, rows[0].AllocsPerOp, 1e-9)
	require.Equal(t, "dropped", rows[1].Error)

	r.bench["append1"][peer] = &entry{rounds: took(200)}
	out.Reset()
	require.NoError(t, r.json(&out))
	require.NoError(t, json.Unmarshal([]byte(out.String()), &rows))
	require.InDelta(t, 0.5, *rows[0].RatioToPeer, 1e-9)
}

// Each row of the case growth runs, at a small part of its size. The fast lane has the rows without a process for the
// server.
func TestGrowth(t *testing.T) {
	rows := growthRows(1000)
	require.Len(t, chooseGrowth("growth"), len(rows))
	require.Len(t, chooseGrowth("growth/listener"), 2)
	require.Empty(t, chooseGrowth(""))
	rows = testenv.ByLane([]growthRow{rows[0], rows[2]}, rows)
	var out, progress strings.Builder
	require.NoError(t, growth(rows, 1, true, &out, &progress))
	var results []growthResult
	require.NoError(t, json.Unmarshal([]byte(out.String()), &results))
	require.Len(t, results, len(rows))
}

func TestAMissedAimOfGrowthIsOnlyPrinted(t *testing.T) {
	size := func(cost float64) growthSize {
		return growthSize{"some", func(context.Context) (float64, error) { return cost, nil }}
	}
	var out, progress strings.Builder
	require.NoError(t, growth([]growthRow{
		{small: size(2), large: size(4), maxRatio: 1.5},
		{small: size(2), large: size(6), maxLarge: 32, unit: "KB"},
	}, 1, false, &out, &progress))
	require.Regexp(t, `2.00..2.00 +at most 1.5 times +MISSED\n.*3.00..3.00 +under 32 KB +reached\n`, out.String())
}

func TestSpread(t *testing.T) {
	require.Equal(t, spread{2, 1, 9}, newSpread([]float64{9, 1, 2}))
	require.Equal(t, spread{1.5, 1, 2}, newSpread([]float64{2, 1}))
}

func TestArguments(t *testing.T) {
	t.Chdir(t.TempDir()) // so that the other client is not built
	for args, want := range map[string]string{
		"-case nothing": `unknown case "nothing"`,
		"-rounds 0":     "must be more than 0, got 0",
		"append1":       `unexpected argument "append1"`,
		"-time 1m":      "-time can be at most 30s",

		"-server ftp://x":                               "-server must be canned, embedded or a connection string",
		"-server tcp://127.0.0.1:1?timeout=1s":          "without TLS or settings",
		"-server canned -case grpc":                     "grpc/long uses gRPC",
		"-server tcp://127.0.0.1:1 -case grpc":          "grpc/long uses gRPC",
		"-server kurrentdb://127.0.0.1:1 -case append1": "append1 uses TCP",
		"-server kurrentdb://127.0.0.1:1 -case catchup": "catchup/stream/2ms/new adds latency",
		"-case growth":                                  "-strict does not apply to growth",
	} {
		var out, progress strings.Builder
		err := run(append(strings.Fields(args), "-strict"), &out, &progress)
		require.ErrorContains(t, err, want)
	}
}
