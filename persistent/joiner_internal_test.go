package persistent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

func TestJoinerFindsADeadGroup(t *testing.T) {
	const soon, late = deadJoinTime, deadJoinTime + 1

	for _, test := range []struct {
		name        string
		lastEvent   int64
		drops       []time.Duration // each after its own confirmation
		hasMessages bool
		want        bool
	}{
		{"three quick drops", lastOfDeletedStream, []time.Duration{soon, soon, soon}, false, true},
		{"two quick drops", lastOfDeletedStream, []time.Duration{soon, soon}, false, false},
		{"a late drop between", lastOfDeletedStream, []time.Duration{soon, late, soon, soon}, false, false},
		{"messages arrive", lastOfDeletedStream, []time.Duration{soon, soon, soon}, true, false},
		{"the stream exists", 7, []time.Duration{soon, soon, soon}, false, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			j := joiner{retries: pause.NewRetries()}
			now := time.Unix(1000, 0)

			var isDead bool
			for _, after := range test.drops {
				j.recordConfirmation(now, test.lastEvent)
				if test.hasMessages {
					j.recordMessage()
				}
				now = now.Add(after)
				isDead = j.checkForDeadGroup(now)
			}
			require.Equal(t, test.want, isDead)
		})
	}
}

func TestJoinerLimitsARejoinUntilItIsReported(t *testing.T) {
	j := joiner{retries: pause.NewRetries()}
	confirm := func() { j.recordConfirmation(time.Unix(1000, 0), 0) }

	for _, step := range []struct {
		name    string
		do      func()
		timeout time.Duration // 0 for none
	}{
		{"first join", func() { j.recordAttempt(time.Second) }, 0},
		{"confirmed", confirm, 59 * time.Second},
		{"lost", j.restartTimeout, time.Minute},
		{"failed attempt", func() { j.recordAttempt(20 * time.Second) }, 40 * time.Second},
		{"reported", func() { require.True(t, j.recordNotJoined()) }, 0},
		{"not reported twice", func() { require.False(t, j.recordNotJoined()) }, 0},
		{"confirmed again", confirm, 40 * time.Second},
	} {
		step.do()
		timeout, ok := j.attemptTimeout(time.Minute)
		require.Equal(t, step.timeout, timeout, step.name)
		require.Equal(t, step.timeout != 0, ok, step.name)
	}
}

func TestJoinerReportsAMissingStreamOnce(t *testing.T) {
	var j joiner
	for i, step := range []struct {
		lastEvent int64
		want      bool
	}{{-1, true}, {-1, false}, {0, false}, {-1, true}} {
		require.Equal(t, step.want, j.checkForMissingStream(step.lastEvent), "confirmation %d", i)
	}
}
