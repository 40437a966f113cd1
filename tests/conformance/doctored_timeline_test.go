package conformance_test

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The comparison must find changes in the recording of a cluster that has lost its majority.
func TestTimelineReplayFindsWhatIsWrong(t *testing.T) {
	type tamper = func(t *testing.T, lines []line) []line
	without := func(drop func(l *line) bool) tamper {
		return func(t *testing.T, lines []line) []line {
			t.Helper()
			left := slices.DeleteFunc(slices.Clone(lines), func(l line) bool { return drop(&l) })
			require.Less(t, len(left), len(lines))
			return left
		}
	}
	tampered := func(n int, change func(l *line)) tamper {
		return func(t *testing.T, lines []line) []line {
			t.Helper()
			change(at(t, lines, n))
			slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.ms, b.ms) })
			return lines
		}
	}
	const (
		writes     = "master WriteEvents by the leader"
		subscribes = "master SubscribeToStream"
		joins      = "master ConnectToPersistentSubscription with login"
	)
	for name, c := range map[string]struct {
		tamper tamper
		want   []string // fields that differ
	}{
		"nothing": {func(_ *testing.T, lines []line) []line { return lines }, nil},
		"another reply": {
			changed(4, func(m *pb.WriteEventsCompleted) { m.Result = pb.OperationResult_AccessDenied.Enum() }), []string{writes},
		},
		"reply is missing":                 {without(func(l *line) bool { return l.n == 4 }), []string{writes}},
		"reply much later":                 {tampered(4, func(l *line) { l.ms += 9000 }), []string{writes + ", Success after"}},
		"end of a subscription is missing": {without(func(l *line) bool { return l.n == 96 }), []string{joins}},
		"event is missing":                 {without(func(l *line) bool { return l.n == 23 }), []string{joins + ", numbers"}},
		"end of a subscription much later": {tampered(96, func(l *line) { l.ms += 4000 }), []string{joins + ", SubscriptionDropped from"}},
		"nodes are not stopped":            {without(func(l *line) bool { return l.n == 32 }), []string{writes, subscribes, joins, "tally"}},
		"nodes are not started again":      {without(func(l *line) bool { return l.n == 173 }), []string{writes}},
		"connection ends in another way":   {tampered(2, func(l *line) { l.event, l.how = "connection ended", "server closed (FIN)" }), []string{"master connection"}},
		"events are missing at the end":    {tampered(315, func(l *line) { l.tally.stored = false }), []string{"tally", "tally"}},
		"another result at the end":        {tampered(315, func(l *line) { l.tally.result = "AccessDenied" }), []string{"tally"}},
	} {
		t.Run(name, func(t *testing.T) {
			rec, lines := recorded(t, "cluster-4.1.4/quorum-lost.jsonl")
			p := replayTimeline(t, rec, c.tamper(t, lines))
			require.Empty(t, p.problems)
			var fields []string
			for _, d := range p.found {
				fields = append(fields, d.field)
			}
			if c.want == nil {
				require.Empty(t, rec.unlisted(p.found))
			}
			for _, field := range c.want {
				require.Contains(t, fields, field, "%v", p.found)
			}
		})
	}
}

// The player must report changes of nodes that it does not know.
func TestTimelineReplayKnowsWhatItPlays(t *testing.T) {
	rec, lines := recorded(t, "cluster-4.1.4/quorum-lost.jsonl")
	at(t, lines, 173).event = "both slaves turned off"
	p := replayTimeline(t, rec, lines)
	require.Equal(t, []string{`line 173: "both slaves turned off" cannot be played, and the manifest does not leave it out`}, p.problems)
}

// The comparison must find changes in the recording of a leader that was killed: the next leader, the events of
// subscriptions to the other nodes, and the end of the connection to the leader.
func TestTimelineReplayOfAKilledLeader(t *testing.T) {
	const required = "slave2 WriteEvents by the leader"
	for name, c := range map[string]struct {
		n      int
		change func(l *line)
		want   difference
	}{
		"subscription misses an event":          {443, func(l *line) { l.missing = []int64{91} }, difference{443, "slave1 missed", "[91]", "[]"}},
		"subscription gets an additional event": {444, func(l *line) { l.surplus = []int64{12} }, difference{444, "slave2 had too much", "[12]", "[]"}},
		"connection ends later":                 {94, func(l *line) { l.ms += 1000 }, difference{94, "master connection ended", "2377 ms", "any"}},
		"connection stays open":                 {94, func(l *line) { l.how = "open" }, difference{94, "master connection", "open", "server closed (FIN)"}},
		// The test prefers the node that the recording names as the last leader, and the other nodes name it in their
		// hints.
		"another leader at the end": {437, func(l *line) { l.roles.leader = otherSlave(l.roles.leader) }, difference{0, required, "any", "any"}},
	} {
		t.Run(name, func(t *testing.T) {
			rec, lines := recorded(t, "cluster-4.1.4/master-sigkill.jsonl")
			c.change(at(t, lines, c.n))
			p := replayTimeline(t, rec, lines)
			i := slices.IndexFunc(p.found, func(d difference) bool { return d.field == c.want.field })
			require.GreaterOrEqual(t, i, 0, "%v", p.found)
			if c.want.n == 0 {
				require.NotEqual(t, p.found[i].recorded, p.found[i].ours)
				return
			}
			if c.want.ours == "any" {
				c.want.ours = p.found[i].ours
			}
			require.Equal(t, []difference{c.want}, p.found)
		})
	}
}

// otherSlave returns the other one of the two nodes that started as slaves in master-sigkill.jsonl.
func otherSlave(node string) string {
	if node == "node2" {
		return "node1"
	}
	return "node2"
}

// The comparison must check which nodes have ended on their own.
func TestTimelineReplayChecksNodesThatEnd(t *testing.T) {
	rec, lines := recorded(t, "cluster-4.1.4/master-pause.jsonl")
	at(t, lines, 830).nodes = []string{"node3"}
	require.Contains(t, fieldsOf(replayTimeline(t, rec, lines).found), "nodes that do not run")
	rec, lines = recorded(t, "cluster-4.1.4/master-pause.jsonl")
	at(t, lines, 830).nodes = nil
	require.NotContains(t, fieldsOf(replayTimeline(t, rec, lines).found), "nodes that do not run")
}

// The comparison must find several changes in the recording of gossip at the same time.
func TestGossipReplayFindsWhatIsWrong(t *testing.T) {
	testenv.FullLaneOnly(t)
	rec := recordingOf(t, "cluster-4.1.4/gossip-timeline.jsonl")
	lines := readGossip(t, rec)
	at := func(file string) *gossipLine {
		i := slices.IndexFunc(lines, func(l gossipLine) bool { return l.File == file })
		require.GreaterOrEqual(t, i, 0)
		return &lines[i]
	}
	at("back-n3-06.json").Members[2] = "41113 Slave dead"
	at("back-n1-01.json").Status = 503
	at("back-n3-04.json").Members[0] = "41313 PreMaster alive"
	at("back-n2-06.json").Ms += 6000
	at("back-n1-04.json").File = "secure-n1.json" // the nodes in this file have ports for TLS
	lines = lines[:slices.IndexFunc(lines, func(l gossipLine) bool { return l.Phase == "slavekill" })]
	var fields []string
	for _, d := range replayGossip(t, rec, lines).found {
		fields = append(fields, d.field)
	}
	require.Subset(t, fields, []string{
		"back: node 3 says of 1", "back: node 1 answers", "back: node 3 says of 3 in passing", "back: node 2 says of 3, Slave from",
		"back: node 1 says of 3: Slave true",
	})
}
