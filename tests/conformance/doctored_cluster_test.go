package conformance_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// fieldsOf returns the names of the fields that differ, sorted and without duplicates.
func fieldsOf(found []difference) []string {
	fields := []string{}
	for _, d := range found {
		fields = append(fields, d.field)
	}
	slices.Sort(fields)
	return slices.Compact(fields)
}

// The comparison must find changes in the recorded failovers and in those of this run.
func TestFailoverReplayFindsWhatIsWrong(t *testing.T) {
	testenv.FullLaneOnly(t)
	rec := recordingOf(t, "cluster-4.1.4/election-times-kill.jsonl")
	rounds := readRounds[failover](t, rec)
	ours := failovers(t, rec, 5*len(rounds))
	for name, c := range map[string]struct {
		tamper func(rounds, ours []failover)
		want   []string
	}{
		"no change":                                 {func([]failover, []failover) {}, []string{}},
		"new leader was killed before":              {func(r, _ []failover) { r[3].Leader = r[3].Killed }, []string{"who leads"}},
		"another node leads later":                  {func(r, _ []failover) { r[4].Leader = 1 }, []string{"who leads"}},
		"round is missing":                          {func(r, _ []failover) { copy(r[2:], r[3:]) }, []string{"who leads"}},
		"no new leader in this run":                 {func(_, o []failover) { each(o, func(f *failover) { f.Leader = f.Killed }) }, []string{"who leads"}},
		"no node notices the end of the leader":     {func(r, _ []failover) { r[5].Dead = 0 }, []string{"dead seen"}},
		"end of the leader is noticed much later":   {func(r, _ []failover) { each(r, func(f *failover) { f.Dead *= 10 }) }, []string{"dead seen"}},
		"end of the leader is noticed much earlier": {func(r, _ []failover) { each(r, func(f *failover) { f.Dead /= 10 }) }, []string{"dead seen"}},
		"new leader is seen much later":             {func(r, _ []failover) { each(r, func(f *failover) { f.Seen *= 8 }) }, []string{"new leader seen"}},
		"new leader is seen much earlier":           {func(r, _ []failover) { each(r, func(f *failover) { f.Seen /= 8 }) }, []string{"new leader seen"}},
		"one node sees the new leader late":         {func(r, _ []failover) { r[1].All = 30_000 }, []string{"new leader seen by all"}},
		"all nodes see the new leader much earlier": {func(r, _ []failover) { each(r, func(f *failover) { f.All /= 8 }) }, []string{"new leader seen by all"}},
		"first write much later":                    {func(r, _ []failover) { each(r, func(f *failover) { f.Write *= 8 }) }, []string{"first write"}},
		"first write is missing":                    {func(r, _ []failover) { r[7].Write = 0 }, []string{"first write"}},
		"some late writes in this run":              {func(_, o []failover) { each(o[:8], func(f *failover) { f.Write = 9000 }) }, []string{"first write"}},
		"cluster is stable much later":              {func(r, _ []failover) { each(r, func(f *failover) { f.Steady *= 8 }) }, []string{"steady"}},
	} {
		t.Run(name, func(t *testing.T) {
			r, o := slices.Clone(rounds), slices.Clone(ours)
			c.tamper(r, o)
			p := newPlaying(t, nil, rec, nil)
			p.compareFailovers(r, o)
			require.Equal(t, c.want, fieldsOf(p.found), "%v", p.found)
		})
	}
}

func each[T any](all []T, do func(*T)) {
	for i := range all {
		do(&all[i])
	}
}

// The comparison must find changes in the recorded results of writes and in those of this run.
func TestBurstReplayFindsWhatIsWrong(t *testing.T) {
	rec := recordingOf(t, "cluster-4.1.4/burst-kill.jsonl")
	rounds := readRounds[burst](t, rec)
	var ours []burst
	for age := range len(rounds) / 2 {
		ours = append(ours, runBurst(t, rec, time.Duration(age)*time.Millisecond)...)
	}
	for name, c := range map[string]struct {
		tamper func(rounds, ours []burst)
		want   []string
	}{
		"nothing": {func([]burst, []burst) {}, []string{}},
		"another reply": {
			func(r, _ []burst) { r[0].Results[1].Answer = "NotReady" }, []string{toLeader, toLeader + " answers"},
		},
		"reply is missing": {
			func(r, _ []burst) { r[1].Results = r[1].Results[1:] },
			[]string{forwarded + " answers", forwarded + " in number"},
		},
		"confirmed write is lost": {
			func(r, _ []burst) { r[0].Results[0].Stored, r[0].Stored = false, 0 }, []string{toLeader},
		},
		"writes that time out are never stored": {
			func(r, _ []burst) {
				each(r, func(b *burst) {
					b.Results = slices.DeleteFunc(b.Results, func(is burstResult) bool { return is.Answer == "ForwardTimeout" && is.Stored })
				})
			},
			[]string{forwarded, forwarded + " answers", forwarded + " in number"},
		},
		"more unknown results than writes in flight": {
			func(r, _ []burst) {
				r[0].Results[0].Count -= 200
				r[0].Results[1].Count += 200
				r[0].Stored -= 200
			}, []string{toLeader + " in number"},
		},
		"another number of writes": {func(r, _ []burst) { r[3].Results[1].Count-- }, []string{forwarded + " in number"}},
		"another end of the connection": {
			func(r, _ []burst) { r[2].Connection = "open" }, []string{toLeader + " connection"},
		},
		"follower closes its connections": {
			func(r, _ []burst) { r[3].Connection = r[0].Connection }, []string{forwarded + " connection"},
		},
		"another path": {
			func(r, _ []burst) { r[0].Path = forwarded },
			[]string{forwarded, forwarded + " answers", forwarded + " connection", "run"},
		},
		"run is missing": {func(r, _ []burst) { copy(r[2:], r[4:]) }, []string{"run"}},
		"reply that only some runs of this test have": {
			func(_, o []burst) {
				o[0].Results = slices.DeleteFunc(o[0].Results, func(is burstResult) bool { return is.Answer != "Success" })
				o[0].Sent = o[0].Stored
			}, nil, // for each path
		},
		"confirmed writes are lost in this run": {
			func(_, o []burst) {
				each(o, func(b *burst) {
					each(b.Results, func(is *burstResult) { is.Stored = is.Stored && is.Answer != "Success" })
				})
			},
			[]string{forwarded, forwarded + " in number", toLeader, toLeader + " in number"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, o := slices.Clone(rounds), slices.Clone(ours)
			each(r, func(b *burst) { b.Results = slices.Clone(b.Results) })
			each(o, func(b *burst) { b.Results = slices.Clone(b.Results) })
			c.tamper(r, o)
			p := newPlaying(t, nil, rec, nil)
			p.compareBursts(r, o)
			if len(c.want) == 0 {
				require.Equal(t, c.want == nil, len(p.found) > 0, "%v", p.found)
				return
			}
			require.Equal(t, c.want, fieldsOf(p.found), "%v", p.found)
		})
	}
}

// Expected differences of bursts can be listed in the manifest too.
func TestDifferencesOfABurst(t *testing.T) {
	rec := &recording{path: "burst-kill.jsonl", mode: modeBursts}
	m := &manifest{files: []*recording{rec}}
	require.NoError(t, m.entry(strings.Split("diff\tburst-kill.jsonl\t1\tto the master connection\topen\tnone\tin a test", "\t")))
	require.Error(t, m.entry(strings.Split("chance\tburst-kill.jsonl\ta\tb\tin a test", "\t")))
	ours := readRounds[burst](t, recordingOf(t, "cluster-4.1.4/burst-kill.jsonl"))
	rounds := slices.Clone(ours)
	rounds[0].Connection = "open"
	p := newPlaying(t, nil, rec, nil)
	p.compareBursts(rounds, ours)
	require.Empty(t, rec.unlisted(p.found))
	require.Len(t, rec.unlisted(nil), 1, "the manifest lists a difference that no longer exists")
}

// The comparison must find changes in recordings of single nodes of a cluster.
func TestClusterReplayFindsWhatIsWrong(t *testing.T) {
	type tamper = func(t *testing.T, lines []line) []line
	first := func(command messages.Command, lines []line) int {
		i := slices.IndexFunc(lines, func(l line) bool { return l.kind == reply && l.command == command })
		require.GreaterOrEqual(t, i, 0)
		return lines[i].n
	}
	hint := func(change func(*pb.LeaderInfo)) tamper {
		return func(t *testing.T, lines []line) []line {
			t.Helper()
			return changed(first(messages.NotHandled, lines), func(m *pb.NotHandled) {
				var info pb.LeaderInfo
				require.NoError(t, decode(m.GetAdditionalInfo(), &info))
				change(&info)
				var err error
				m.AdditionalInfo, err = proto.Marshal(&info)
				require.NoError(t, err)
			})(t, lines)
		}
	}
	for name, c := range map[string]struct {
		file   string
		tamper tamper
		want   []string
	}{
		"result of a forwarded write": {"slave-write-forwarded", func(t *testing.T, lines []line) []line {
			t.Helper()
			return changed(first(messages.WriteEventsCompleted, lines), func(m *pb.WriteEventsCompleted) { m.Result = pb.OperationResult_AccessDenied.Enum() })(t, lines)
		}, []string{"result"}},
		"reason why a request is not handled": {"slave-write-require-master", func(t *testing.T, lines []line) []line {
			t.Helper()
			return changed(first(messages.NotHandled, lines), func(m *pb.NotHandled) { m.Reason = pb.NotHandled_NotReady.Enum() })(t, lines)
		}, []string{"reason"}},
		"port of the leader":      {"slave-write-require-master", hint(func(i *pb.LeaderInfo) { *i.ExternalTcpPort++ }), []string{"additional_info.external_tcp_port"}},
		"host of the leader":      {"slave-write-require-master", hint(func(i *pb.LeaderInfo) { i.HttpAddress = proto.String("elsewhere") }), []string{"additional_info.http_address"}},
		"additional port for TLS": {"slave-write-require-master", hint(func(i *pb.LeaderInfo) { i.ExternalSecureTcpPort = proto.Int32(1) }), []string{"additional_info.external_secure_tcp_port"}},
		"port for TLS is missing": {"secure-not-master", hint(func(i *pb.LeaderInfo) { i.ExternalSecureTcpPort = nil }), []string{"additional_info.external_secure_tcp_port"}},
		"event from a clone": {"clone-requests", func(t *testing.T, lines []line) []line {
			t.Helper()
			return changed(first(messages.WriteEventsCompleted, lines), func(m *pb.WriteEventsCompleted) { m.LastEventNumber = proto.Int64(7) })(t, lines)
		}, []string{"last_event_number"}},
		"refusal by a node without a leader": {"notready-unknown", func(t *testing.T, lines []line) []line {
			t.Helper()
			return changed(first(messages.NotHandled, lines), func(m *pb.NotHandled) { m.Reason = pb.NotHandled_TooBusy.Enum() })(t, lines)
		}, []string{"reason"}},
	} {
		t.Run(name, func(t *testing.T) {
			rec, lines := recorded(t, "cluster-4.1.4/"+c.file+".jsonl")
			p := replayCluster(t, rec, c.tamper(t, lines))
			fields := fieldsOf(p.found)
			require.Empty(t, p.problems)
			require.Subset(t, fields, c.want, "%v", p.found)
		})
	}
}
