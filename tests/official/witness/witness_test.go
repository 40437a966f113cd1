package main

import (
	"archive/zip"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

const captures = "../../../testdata/captures/grpc"

var keep = flag.String("keep", "", "write the answers of the embedded server below this `folder`")

// comparison is an embedded server and the recording that it follows. The list of differences has its name.
type comparison struct {
	name, dialect, recording string
	fast                     bool // it runs in the fast lane too
}

var comparisons = []comparison{
	{"23.10", "23.10", "23.10.6", true},
	{"26.1", "26.1", "26.1.0", true},
	{"26.1-names", "26.1", "26.1.0-names", true},
	{"26.1-indexes", "26.1", "26.1.0-indexes", true},
	{"follower", "26.1", "26.1.0-follower", true},
	{"4.1", "4.1", "23.10.6", false},
	{"23.10-no-auth", "23.10", "23.10.6-insecure", false},
	{"26.1-no-auth", "26.1", "26.1.0-insecure", false},
}

// large has the scenarios that send many megabytes. They run in the full lane only.
var large = []string{"limit-append", "limit-cancel", "limit-page", "subscribe-slowly", "v2-records-limits", "v2-session-limits"}

// Each scenario gets a new server, and runs in virtual time. So a slow machine gives the same answers.
func TestTheServerAnswersLikeRealOnes(t *testing.T) {
	scenarios, listed := slices.Concat(together, alone, ending), readDifferences(t)
	for _, c := range comparisons {
		t.Run(c.name, func(t *testing.T) {
			if !c.fast {
				testenv.FullLaneOnly(t)
			}
			for name, recorded := range readRecording(t, c.recording) {
				t.Run(name, func(t *testing.T) {
					if slices.Contains(large, name) {
						testenv.FullLaneOnly(t)
					}
					i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
					require.GreaterOrEqual(t, i, 0, "the witness has no such scenario")
					found, err := compare(recorded, c.answers(t, scenarios[i]))
					require.NoError(t, err)
					for _, problem := range mismatches(found, listed[place{c.name, name}]) {
						t.Error(problem)
					}
				})
			}
		})
	}
}

// answers plays a scenario.
func (c comparison) answers(t *testing.T, s scenario) (lines []byte) {
	t.Helper()
	dialect, err := server.ParseDialect(c.dialect)
	require.NoError(t, err)
	dialect.TLS = false        // unlike official clients, the witness sends its login without TLS too
	dialect.NoAnonymous = true // as on the recorded servers; only 4.1 lacks it
	options := []eventstoretest.Option{eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{
		Dialect: dialect, NoAuth: strings.HasSuffix(c.name, "no-auth"), Projections: strings.HasPrefix(s.name, "projections") || s.name == "operations-restart",
	})}
	synctest.Test(t, func(t *testing.T) {
		to := record.Server{User: "admin", Password: "changeit", Quiet: quiet, CallTimeout: callTimeout, Settle: time.Millisecond}
		if c.name == "follower" {
			cluster := eventstoretest.Cluster(t, 3, options...)
			for cluster.Leader() != 1 { // as in the recording; the first leader is chosen by chance
				cluster = eventstoretest.Cluster(t, 3, options...)
			}
			to.Addr, to.Dial = cluster.HTTPURL(cluster.Followers()[0]), cluster.Dial
		} else {
			srv := eventstoretest.Run(t, options...)
			to.Addr, to.Dial = srv.HTTPURL(), srv.Dial
		}
		to.Addr = strings.TrimPrefix(to.Addr, "http://")
		lines, _, err = play(s, to)
		require.NoError(t, err)
	})
	if *keep != "" {
		require.NoError(t, os.MkdirAll(filepath.Join(*keep, c.name), 0o750))
		require.NoError(t, os.WriteFile(filepath.Join(*keep, c.name, s.name+".jsonl"), lines, 0o600))
	}
	return lines
}

// readRecording returns the lines of each scenario.
func readRecording(t *testing.T, name string) map[string][]byte {
	t.Helper()
	archive, err := zip.OpenReader(filepath.Join(captures, name+".zip"))
	require.NoError(t, err)
	defer func() { require.NoError(t, archive.Close()) }()
	scenarios := make(map[string][]byte)
	for _, file := range archive.File {
		scenarios[strings.TrimSuffix(file.Name, ".jsonl")], err = fs.ReadFile(archive, file.Name)
		require.NoError(t, err)
	}
	require.NotEmpty(t, scenarios)
	return scenarios
}

// Otherwise a row of the list would never be checked, or a scenario would never run.
func TestEachRowAndEachScenarioHasARecording(t *testing.T) {
	listed, scenarios := readDifferences(t), slices.Concat(together, alone, ending)
	for _, c := range comparisons {
		for name := range readRecording(t, c.recording) {
			delete(listed, place{c.name, name})
			scenarios = slices.DeleteFunc(scenarios, func(s scenario) bool { return s.name == name })
		}
	}
	require.Empty(t, listed)
	require.Empty(t, scenarios)
}
