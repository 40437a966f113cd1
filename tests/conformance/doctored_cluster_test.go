package conformance_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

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
		"host of the leader":      {"slave-write-require-master", hint(func(i *pb.LeaderInfo) { i.HttpAddress = new("elsewhere") }), []string{"additional_info.http_address"}},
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
