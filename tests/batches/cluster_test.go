package batches_test

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// By default, a cluster that can store part of an append gets no batches. Ten appends take one round trip if they are
// pipelined, two in batches, and ten if each waits for the one before.
func TestWhichClustersGetBatches(t *testing.T) {
	const pipelined, inBatches, oneAtATime = 1, 2, 10
	follower := func(s *eventstoretest.ClusterServer) string { return s.NodeURL(s.Followers()[0]) }
	gossip := (*eventstoretest.ClusterServer).URL
	for name, test := range map[string]struct {
		dialect server.Dialect
		target  func(*eventstoretest.ClusterServer) string
		key     string
		opts    []eventstore.Option
		want    int
	}{
		"4.1":                   {server.Dialect41(), gossip, "", nil, pipelined},
		"5.0":                   {server.Dialect50(), gossip, "", nil, pipelined},
		"22.6":                  {server.Dialect226(), gossip, "", nil, oneAtATime},
		"23.10":                 {server.Dialect2310(), gossip, "", nil, inBatches},
		"known from a reply":    {server.Dialect41(), follower, "", nil, oneAtATime},
		"the key":               {server.Dialect41(), gossip, "batches=true", nil, inBatches},
		"the key after a reply": {server.Dialect41(), follower, "batches=true", nil, inBatches},
		"the option":            {server.Dialect2310(), gossip, "batches=true", []eventstore.Option{eventstore.WithBatches(false)}, oneAtATime},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: test.dialect}))
				target := test.target(nodes)
				if test.key != "" {
					target += map[bool]string{false: "?", true: "&"}[strings.Contains(target, "?")] + test.key
				}
				distance := faultnet.Distance{Inner: nodes, RoundTrip: distantRoundTrip}
				c, err := eventstore.Connect(t.Context(), target, append(test.opts, eventstore.WithDialer(distance.Dial))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				requests := func() int {
					var pending []*eventstore.PendingWrite
					for n := range 10 {
						pending = append(pending, c.AppendAsync(t.Context(), "s", eventstore.Any, []eventstore.EventData{eventstore.JSONEvent("t", n)}))
					}
					positions := map[eventstore.Position]bool{}
					for _, p := range pending {
						result, err := p.Wait(t.Context())
						require.NoError(t, err)
						positions[result.Position] = true
					}
					return len(positions)
				}
				require.Equal(t, map[bool]int{false: 10, true: 2}[test.want == inBatches], requests())
				begun := time.Now()
				requests()
				require.EqualValues(t, test.want, time.Since(begun)/distantRoundTrip)
				require.LessOrEqual(t, c.Stats().Reconnects, int64(1), "a late reply of the follower does not send the client back")
			})
		})
	}
}

// The node has led its cluster so far, and the client could not know that there is one.
func TestABatchIsSplitWhenAReplyRevealsACluster(t *testing.T) {
	notLeader, err := messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_NotLeader.Enum()}).AppendTo(nil)
	require.NoError(t, err)
	record(t, server.Dialect41(), func(_ *testing.T, r *recorder) {
		r.occupy()
		r.fail(2, eventstoretest.Answer(messages.NotHandled, notLeader))
		b, c := r.start(eventstore.Any, words("b")), r.start(eventstore.Any, words("c"))
		r.succeeds(b, 1)
		r.succeeds(c, 2)
		require.Equal(r.t, []string{"a", "b c", "b", "c"}, r.received())
	})
}

// oldCluster presents the server behind a proxy as a cluster up to 5.0.
type oldCluster string

func (c oldCluster) Resolve(context.Context) (string, error) { return string(c), nil }
func (oldCluster) WriteGuarantees() (whole, ordered bool)    { return false, true }

func asOldCluster(t *testing.T, srv *eventstoretest.Server) eventstore.Option {
	t.Helper()
	target, err := eventstore.ParseTarget(srv.URL())
	require.NoError(t, err)
	return eventstore.WithResolver(oldCluster(target.Addr))
}

// The server accepts "c" after it has refused or lost "b". Then "b" fails, because it would be stored too late.
func TestAPipelinedAppendIsNotStoredAfterALaterOne(t *testing.T) {
	for _, fault := range []eventstoretest.Fault{eventstoretest.TooBusy(), eventstoretest.Drop} {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			r.c = r.distantClient(0, asOldCluster(t, r.Server))
			r.fail(2, fault)
			a, b, c := r.start(eventstore.Any, words("a")), r.start(eventstore.Any, words("b")), r.start(eventstore.Any, words("c"))
			r.succeeds(a, 0)
			r.succeeds(c, 1)
			_, err := b.Wait(t.Context())
			require.ErrorContains(t, err, "a later append to the stream was stored first")
			require.Equal(t, "a c", r.stored())
		})
	}
}

// The client moves to another node while "a" is under way. On the new connection, "b" would overtake it.
func TestAnAppendFollowsOthersOnlyOnTheirConnection(t *testing.T) {
	record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
		direct, err := eventstore.ParseTarget(r.DirectURL())
		require.NoError(t, err)
		leader := netip.MustParseAddrPort(direct.Addr)
		info, err := proto.Marshal(&pb.LeaderInfo{
			ExternalTcpAddress: new(leader.Addr().String()), ExternalTcpPort: new(int32(leader.Port())),
			HttpAddress: new(""), HttpPort: proto.Int32(0),
		})
		require.NoError(t, err)
		notLeader, err := proto.Marshal(&pb.NotHandled{Reason: pb.NotHandled_NotLeader.Enum(), AdditionalInfo: info})
		require.NoError(t, err)
		r.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadEvent {
				return eventstoretest.Answer(messages.NotHandled, notLeader)
			}
			return eventstoretest.Pass
		})
		r.c = r.Client(t, asOldCluster(t, r.Server))
		r.fail(1, eventstoretest.Drop)
		a := r.start(eventstore.Any, words("a"))
		_, err = r.c.ReadEvent(t.Context(), "s", eventstore.Start)
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
		b := r.start(eventstore.Any, words("b"))
		r.succeeds(a, 0)
		r.succeeds(b, 1)
	})
}
