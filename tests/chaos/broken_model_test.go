//go:build !race

// The race detector sometimes crashes in a process with many synctest bubbles (golang/go issue 78156). These tests
// need 3,900 of the 6,750 bubbles of this package. They test the tests, so they do not need the race detector.

package chaos_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The model must find the mistakes of the broken clients, and rapid must shrink the run to a few steps.
func TestABrokenClientDoesNotFollowTheModel(t *testing.T) {
	testenv.FullLaneOnly(t)
	const steps = 4
	for name, connect := range brokenClients {
		t.Run(name, func(t *testing.T) {
			rapidFlag(t, "rapid.seed", "1")
			rapidFlag(t, "rapid.checks", "100")
			rapidFlag(t, "rapid.nofailfile", "true")
			r := &recordingTB{TB: t}
			var done runCounts
			rapid.Check(r, followsModel(t, connect, &done))
			require.True(t, r.failed, "100 runs have not found the mistake")
			require.NotEmpty(t, r.log)
			t.Logf("found and shrunk after %d runs: %v\n%s", done.runs, done.last, r.log[0])
			require.LessOrEqual(t, len(done.last), steps)
		})
	}
}

// recordingTB is a test for rapid that may fail. It records the messages.
type recordingTB struct {
	rapid.TB
	failed bool
	log    []string
}

func (r *recordingTB) Failed() bool                      { return r.failed }
func (r *recordingTB) Fail()                             { r.failed = true }
func (r *recordingTB) FailNow()                          { r.failed = true } // rapid calls it last in a check
func (r *recordingTB) Error(args ...any)                 { r.Log(args...); r.Fail() }
func (r *recordingTB) Errorf(format string, args ...any) { r.Logf(format, args...); r.Fail() }
func (r *recordingTB) Log(args ...any)                   { r.log = append(r.log, fmt.Sprint(args...)) }

func (r *recordingTB) Logf(format string, args ...any) {
	r.log = append(r.log, fmt.Sprintf(format, args...))
}
