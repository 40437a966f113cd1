package conformance_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
)

const idle = "eventstore-4.1.4/idle-and-bad.jsonl"

// playTimed plays lines in virtual time.
func playTimed(t *testing.T, rec *recording, lines []line) *playing {
	t.Helper()
	var p *playing
	synctest.Test(t, func(t *testing.T) {
		timed := newTimedPlayer(t, eventstoretest.Run(t, eventstoretest.InMemory()), rec, lines)
		timed.play()
		p = timed.playing
	})
	return p
}

// The comparison must find changes in the recording of idle connections. The test uses its first 41 lines.
func TestTimedReplayFindsWhatIsWrong(t *testing.T) {
	without := func(numbers ...int) func(t *testing.T, lines []line) []line {
		return func(t *testing.T, lines []line) []line {
			t.Helper()
			return slices.DeleteFunc(lines, func(l line) bool { return slices.Contains(numbers, l.n) })
		}
	}
	later := func(n int, ms float64) func(t *testing.T, lines []line) []line {
		return func(t *testing.T, lines []line) []line {
			t.Helper()
			at(t, lines, n).ms += ms
			slices.SortStableFunc(lines, func(a, b line) int { return int(a.ms*10 - b.ms*10) })
			return lines
		}
	}
	const fin = "server closed (FIN)"
	for name, c := range map[string]struct {
		tamper   func(t *testing.T, lines []line) []line
		want     []difference
		problems []string
	}{
		"nothing": {tamper: without()},
		"jitter":  {tamper: later(18, 40)},
		"connection closed later": {
			tamper: later(18, 100), want: []difference{{18, "time", "13433 ms", "any"}},
		},
		"connection closed earlier": {
			tamper: later(18, -100), want: []difference{{18, "connection", fin, "open"}},
		},
		"connection closed one second later": {
			tamper: later(41, 1000), want: []difference{{41, "time", "30891 ms", "any"}},
		},
		"end of the connection is missing in the recording": {
			tamper: without(18), want: []difference{{17, "connection", "open", fin}},
		},
		"connection closed in another way": {
			tamper: func(t *testing.T, lines []line) []line {
				t.Helper()
				at(t, lines, 28).how = "server closed (RST)"
				return lines
			},
			want: []difference{{28, "connection", "server closed (RST)", fin}},
		},
		"additional end of a connection in the recording": {
			tamper: func(t *testing.T, lines []line) []line {
				t.Helper()
				l := at(t, lines, 37)
				l.kind, l.how = serverClosed, fin
				return lines
			},
			want: []difference{{37, "connection", fin, "open"}},
		},
		"heartbeat request later": {
			tamper: later(5, 70), want: []difference{{5, "time", "4090 ms", "any"}},
		},
		"heartbeat request earlier": {
			tamper: later(33, -80),
			want:   []difference{{33, "frame", "HeartbeatRequest", none}, {37, "frame", none, "HeartbeatRequest"}},
		},
		"heartbeat request is missing in the recording": {
			tamper: without(40), want: []difference{{41, "frame", none, "HeartbeatRequest"}},
		},
		"additional heartbeat request in the recording": {
			tamper: func(t *testing.T, lines []line) []line {
				t.Helper()
				again := *at(t, lines, 7)
				again.ms += 1000
				return slices.Insert(lines, slices.IndexFunc(lines, func(l line) bool { return l.n == 9 }), again)
			},
			want: []difference{{7, "frame", "HeartbeatRequest", none}},
		},
		"reply later": {
			tamper: later(25, 500), want: []difference{{25, "time", "18650 ms", "any"}},
		},
		// The test does not reply to it either, so the connection of the first 12 lines ends.
		"no reply to a heartbeat request": {
			tamper: without(6),
			want: []difference{
				{7, "frame", "HeartbeatRequest", none}, {11, "frame", "Pong", none}, {12, "connection", "open", fin},
			},
			problems: []string{"frame 8 (HeartbeatResponse) could not be sent: ", "frame 10 (Ping) could not be sent: "},
		},
		"connection is not opened": {
			tamper:   without(39),
			problems: []string{`line 40: the connection "g" was not opened`, `line 41: the connection "g" was not opened`},
		},
		"replies in another order": {
			tamper: func(t *testing.T, lines []line) []line {
				t.Helper()
				first, second := *at(t, lines, 10), *at(t, lines, 11)
				first.id[0]++
				second.id[0]++
				i := slices.IndexFunc(lines, func(l line) bool { return l.n == 11 })
				return slices.Insert(lines, i, first, second) // request, request, second reply, first reply
			},
			want: []difference{{11, "order", "as it stands", "earlier"}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, lines := recorded(t, idle)
			lines = c.tamper(t, lines[:41])
			p := playTimed(t, &recording{}, lines)
			require.Len(t, p.found, len(c.want), "%v", p.found)
			for i, want := range c.want {
				if want.ours == "any" {
					want.ours = p.found[i].ours
				}
				require.Equal(t, want, p.found[i])
			}
			require.Len(t, p.problems, len(c.problems), "%v", p.problems)
			for i, want := range c.problems {
				require.Contains(t, p.problems[i], want)
			}
		})
	}
}

// Some bytes of the client are only in the manifest. Without them the server asks for a heartbeat and closes the
// connection.
func TestTimedReplayOfDrippingBytes(t *testing.T) {
	rec, lines := recorded(t, "cluster-4.1.4/heartbeat.jsonl")
	require.Len(t, rec.bytes, 1)
	lines = slices.DeleteFunc(lines, func(l line) bool { return l.conn != "drip" && l.conn != "pings-only" })
	p := playTimed(t, rec, lines)
	require.Empty(t, p.problems)
	require.Empty(t, p.found)

	p = playTimed(t, &recording{}, lines)
	require.Empty(t, p.problems)
	require.Equal(t, []difference{{14, "connection", "open", "server closed (FIN)"}, {14, "frame", none, "HeartbeatRequest"}}, p.found)

	rec.bytes[0].every = 2500 // each byte arrives in time for every second check
	p = playTimed(t, rec, lines)
	require.Contains(t, p.found, difference{14, "frame", none, "HeartbeatRequest"})
}
