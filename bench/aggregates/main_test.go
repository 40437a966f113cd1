package main

import (
	"math"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The program starts itself as a server. In a test that is the test binary.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == roleServer {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestEveryCase(t *testing.T) {
	var out strings.Builder
	// In the full lane, the long account has more than one page. The number of events in the others passes a snapshot.
	// PostgreSQL and dynalite may not be installed.
	size := testenv.ByLane("-time 5ms -accounts 3 -events 600", "-time 50ms -accounts 10 -events 5000")
	require.NoError(t, run(t.Context(), strings.Fields("-case server,memory,bolt,sqlite -rounds 1 "+size), &out))
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")[1:]
	for _, kind := range []string{"server", "memory", "bolt", "sqlite"} {
		for _, load := range loadsOf(kind) {
			for _, l := range librariesOf(load) {
				require.NotEmpty(t, lines)
				fields := strings.Fields(lines[0])
				require.Len(t, fields, 7, lines[0])
				require.Equal(t, []string{kind + "/" + load, l.name}, fields[:2])
				for i, figure := range fields[2:] {
					n, err := strconv.ParseFloat(figure, 64)
					require.NoError(t, err, lines[0])
					require.False(t, math.IsNaN(n) || math.IsInf(n, 0), lines[0])
					if i >= 2 { // on a busy machine, the rate and the ratio can be rounded to 0
						require.Positive(t, n, lines[0])
					}
				}
				lines = lines[1:]
			}
		}
	}
	require.Empty(t, lines)
}

// The results of the other storages are printed if one cannot start.
func TestAMissingProgram(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	var out strings.Builder
	err := run(t.Context(), strings.Fields("-case memory/hot,dynamo/hot -rounds 1 -time 10ms"), &out)
	require.ErrorContains(t, err, "dynamo: cannot install dynalite; install node and npm first")
	require.Equal(t, 5, strings.Count(out.String(), "\n"), out.String())
}

func TestAMisspelledCaseIsRefused(t *testing.T) {
	var out strings.Builder
	err := run(t.Context(), strings.Fields("-case memory/hot,memory/hoot"), &out)
	require.ErrorContains(t, err, `-case "memory/hoot" selects nothing; the cases are server/hot, `)
	require.Empty(t, out.String())
}
