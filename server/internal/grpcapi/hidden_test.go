package grpcapi_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

const epochStream = "$epoch-information"

var (
	hiddenStreams = []string{epochStream, "$persistentsubscription-$all::g-checkpoint", "$persistentsubscription-$all::ü::-parked"}
	// similarStreams are visible in each version.
	similarStreams = []string{
		"$$$persistentsubscription-$all::g-parked", "$persistentsubscription-a::g-checkpoint", "$persistentsubscription-$all::g-parked-1",
		"$epoch-information-1", "$persistentSubscriptionConfigOfAll", "last",
	}
)

// writeHidden appends an event to each hidden stream, then to each similar one, and then to the hidden ones again.
func (c streamsClient) writeHidden() (written []string) {
	written = slices.Concat(hiddenStreams, similarStreams, hiddenStreams)
	for _, stream := range written {
		c.write(stream, proposed(1, "marked", "{}"))
	}
	return written
}

// connectOver connects the client of this project, over gRPC or TCP.
func (c streamsClient) connectOver(grpc bool) *groupTest {
	if grpc {
		return newGroupTest(c.client, strings.Replace(c.url, "http://", "kurrentdb://", 1)+"?tls=false")
	}
	return newGroupTest(c.client, c.server.AdminURL())
}

func without(streams, hidden []string) []string {
	return slices.DeleteFunc(slices.Clone(streams), func(s string) bool { return slices.Contains(hidden, s) })
}

func TestAllHidesTheStreamsThatRealServersHide(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		dialect      server.Dialect
		grpc         bool
		plain, other []string // hidden from reads without a filter, and from everything else
	}{
		"5.0":           {dialect: server.Dialect50()},
		"20.10":         {dialect: server.Dialect20(), plain: []string{epochStream}},
		"21.10":         {server.Dialect2110(), false, hiddenStreams, hiddenStreams},
		"26.1":          {server.Dialect261(), false, hiddenStreams, hiddenStreams},
		"4.1 over gRPC": {server.Dialect41(), true, hiddenStreams, hiddenStreams},
		"26.1 gRPC":     {server.Dialect261(), true, hiddenStreams, hiddenStreams},
	} {
		t.Run(name, func(t *testing.T) {
			withStreams(t, server.Config{Dialect: test.dialect, EnableAtomPubOverHTTP: true}, func(t *testing.T, c streamsClient) {
				ctx, g := t.Context(), c.connectOver(test.grpc)
				marked := eventstore.EventTypePrefix("marked")
				var live [2][]string
				for i, where := range []eventstore.Filter{{}, marked} {
					s, err := subscription.Open(ctx, g.tcp, subscription.Config{Stream: eventstore.AllStreams, From: eventstore.End, Where: where})
					require.NoError(t, err)
					defer func() { require.NoError(t, s.Close()) }()
					go func() {
						for e, err := range s.Events(ctx) {
							if err == nil {
								live[i] = append(live[i], e.Event.Stream)
							}
						}
					}()
				}
				synctest.Wait()
				written := c.writeHidden()
				synctest.Wait()
				plain, other := without(written, test.plain), without(written, test.other)
				require.Equal(t, [2][]string{other, other}, live)

				read := func(from eventstore.Checkpoint, opts ...eventstore.ReadOption) (streams []string) {
					for e, err := range g.tcp.ReadAll(ctx, from, append(opts, eventstore.PageSize(1))...) {
						require.NoError(t, err)
						if e.Event.Type == "marked" {
							streams = append(streams, e.Event.Stream)
						}
					}
					if from.IsEnd() {
						slices.Reverse(streams)
					}
					return streams
				}
				require.Equal(t, plain, read(eventstore.Start))
				require.Equal(t, plain, read(eventstore.End, eventstore.Backward()))
				require.Equal(t, other, read(eventstore.Start, marked))
				require.Equal(t, other, read(eventstore.End, eventstore.Backward(), marked))

				last, err := g.tcp.LastEvent(ctx, eventstore.AllStreams)
				require.NoError(t, err)
				require.Equal(t, plain[len(plain)-1], last.Event.Stream)
				for _, stream := range hiddenStreams {
					e, err := g.tcp.LastEvent(ctx, stream)
					require.NoError(t, err)
					require.EqualValues(t, 1, e.Event.Number)
				}
				if !test.grpc {
					feed := g.get("/streams/%24all?format=json")
					require.Contains(t, feed, "0@last")
					require.Equal(t, test.plain == nil, strings.Contains(feed, "1@"+epochStream))
					require.Equal(t, test.other == nil, strings.Contains(feed, "1@"+hiddenStreams[1]))
				}
			})
		})
	}
}

func TestHiddenEventsCountOnlyForCheckpoints(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{Dialect: server.Dialect261()}, func(t *testing.T, c streamsClient) {
		visible := c.fill("a", 1)
		first := c.fill(hiddenStreams[1], 1)
		c.fill(hiddenStreams[1], 2)
		c.read("all{end{}} backward:true count:1").expect("0@a status=0")
		c.read("all{position{commit:%d prepare:%[1]d}} count:1", first).expect("status=0")
		s := c.read("all{position{commit:%d prepare:%[1]d}} subscribe{}", visible).expect("confirmation caught_up")
		require.Equal(t, visible, s.last.GetCaughtUp().GetPosition().GetCommit())

		filtered := c.read(`all{end{}} subscribe{} filter{streams{prefixes:"$"} max:1 multiplier:1}`).expect("confirmation caught_up")
		at := c.fill(hiddenStreams[2], 1)
		require.Equal(t, at, filtered.expect("checkpoint").last.GetCheckpoint().GetCommit())
		c.fill("a", 1)
		s.expect("1@a")
	})
}

func TestASubscriptionContinuesAfterAHiddenEvent(t *testing.T) {
	t.Parallel()
	for _, overGRPC := range []bool{false, true} {
		withStreams(t, server.Config{Dialect: server.Dialect2310()}, func(t *testing.T, c streamsClient) {
			g := c.connectOver(overGRPC)
			c.fill("a", 1)
			hidden := int64(c.fill(hiddenStreams[1], 1))
			var notices []subscription.Kind
			s, err := subscription.Open(t.Context(), g.tcp, subscription.Config{
				Stream: eventstore.AllStreams, From: eventstore.AfterPosition(eventstore.Position{Commit: hidden, Prepare: hidden}),
				OnNotice: func(n subscription.Notice) { notices = append(notices, n.Kind) },
			})
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			_, err = s.Recv(ctx)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, []subscription.Kind{subscription.NoticeCaughtUp}, notices)
			c.fill("a", 1)
			e, err := s.Recv(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, 1, e.Event.Number)
		})
	}
}
