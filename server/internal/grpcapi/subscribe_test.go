package grpcapi_test

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server"
)

func TestMetadataDecideOnlyWhereASubscriptionBegins(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{Dialect: server.Dialect261()}, func(t *testing.T, c streamsClient) {
		c.write("$$a", proposed(1, "$metadata", `{"$maxCount":2}`))
		c.fill("a", 5)
		s := c.read(`stream{name{name:"a"} start{}} subscribe{}`).expect("confirmation 3@a 4@a caught_up")
		require.EqualValues(t, 4, s.last.GetCaughtUp().GetNumber())
		c.fill("a", 5)
		require.Equal(t, rpc.OK, c.remove("Delete", "a").code)
		s.expect(numbered("a", 5, 9))

		fromEnd := c.read(`stream{name{name:"a"} end{}} subscribe{}`).expect("confirmation caught_up")
		require.EqualValues(t, 9, fromEnd.last.GetCaughtUp().GetNumber(), "a soft-deleted stream has its last number")
		fromStart := c.read(`stream{name{name:"a"} start{}} subscribe{}`).expect("confirmation caught_up")
		c.fill("a", 1)
		require.Equal(t, rpc.OK, c.remove("Tombstone", "a").code)
		for _, s := range []*readCall{s, fromEnd, fromStart} {
			s.expect("10@a 9223372036854775807@a status=9")
		}
	})
}

func TestSubscriptionsGetEachEventOnceWhileOthersWrite(t *testing.T) {
	t.Parallel()
	const large = 4100 // the disk stores such an append in chunks
	withStreams(t, server.Config{DB: filepath.Join(t.TempDir(), "db")}, func(t *testing.T, c streamsClient) {
		tcp, ctx := c.overTCP(), t.Context()
		event := eventstore.EventData{Type: "t"}
		tx, err := tcp.StartTransaction(ctx, "a", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(ctx, []eventstore.EventData{event, event}))
		c.fill("a", 1)
		events := make([]eventstore.EventData, large)
		for i := range events {
			events[i] = event
		}
		pending := tcp.AppendAsync(ctx, "a", eventstore.Any, events)
		subscriptions := []*readCall{
			c.read(`stream{name{name:"a"} start{}} subscribe{}`),
			c.read(`all{start{}} subscribe{} filter{streams{prefixes:"a"} max:9999 multiplier:1}`),
		}
		c.fill("b", 1)
		_, err = pending.Wait(ctx)
		require.NoError(t, err)
		_, err = tx.Commit(ctx)
		require.NoError(t, err)
		_, err = tcp.Scavenge(ctx)
		require.NoError(t, err)
		c.fill("a", 1)
		for _, s := range subscriptions {
			s.expect("confirmation")
			for want := range strings.FieldsSeq(numbered("a", 0, large+3)) {
				got := s.next()
				if got == "caught_up" {
					got = s.next()
				}
				require.Equal(t, want, got)
			}
		}
	})
}

func TestSubscriptionToAllFromACheckpoint(t *testing.T) {
	t.Parallel()
	for dialect, want := range map[server.Dialect]string{server.Dialect2310(): "1@a", server.Dialect261(): "0@a 1@a"} {
		withStreams(t, server.Config{Dialect: dialect}, func(t *testing.T, c streamsClient) {
			start := c.fill("a", 1)
			c.fill("a", 1)
			// 23.10 leaves out the first event at or after the position.
			c.read("all{position{commit:%d}} subscribe{}", start).expect("confirmation " + want + " caught_up")

			c.fill("b", 4)
			c.fill("a", 1)
			const filtered = `all{position{commit:%d prepare:%d}} subscribe{} filter{streams{regexp:"^a"} max:2 multiplier:1}`
			s := c.read(filtered, start, start).expect("confirmation 1@a checkpoint checkpoint")
			at := s.last.GetCheckpoint()
			require.Zero(t, at.GetPrepare())
			c.read(filtered, at.GetCommit(), 0).expect("confirmation checkpoint 2@a")
		})
	}
}

func TestSubscriptionStopsWithoutItsPermission(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{}, func(_ *testing.T, c streamsClient) {
		s := streamsClient{c.as("", "")}.read(`stream{name{name:"a"} end{}} subscribe{}`).expect("confirmation caught_up")
		synctest.Wait()
		c.write("$$a", proposed(1, "$metadata", `{"$acl":{"$r":"$admins"}}`))
		c.fill("a", 1)
		s.expect("status=7")
	})
}

func TestASlowSubscriberGoesOnAfterAScavenge(t *testing.T) {
	t.Parallel()
	for _, db := range []string{"", filepath.Join(t.TempDir(), "db")} {
		withStreams(t, server.Config{DB: db}, func(t *testing.T, c streamsClient) {
			c.write("a", proposed(10, "t", strings.Repeat("x", 40<<10))) // a call holds one of them
			slow := streamsClient{c.stranger().as("admin", "changeit")}
			subscriptions := []*readCall{
				slow.read(`stream{name{name:"a"} start{}} subscribe{}`),
				slow.read(`all{start{}} subscribe{} filter{streams{prefixes:"a"} max:9999 multiplier:1}`),
			}
			synctest.Wait()
			c.write("$$a", proposed(1, "$metadata", `{"$tb":8}`))
			_, err := c.overTCP().Scavenge(t.Context())
			require.NoError(t, err)
			c.fill("a", 1)
			for _, s := range subscriptions {
				s.expect("confirmation 0@a 8@a 9@a 10@a caught_up")
			}
		})
	}
}
