package catchup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// sparse is a subscription whose first page Open requests before the confirmation.
var sparse = subscription.Config{Stream: es.AllStreams, Where: es.StreamPrefix(stream)}

// untilLive opens a subscription. Its function returns the data of the events that come before NoticeCaughtUp.
func untilLive(t *testing.T, c *es.Client, cfg subscription.Config) (catchUp func(each func([]string)) []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)

	isLive := false
	cfg.OnNotice = func(n subscription.Notice) {
		if n.Kind == subscription.NoticeCaughtUp {
			isLive = true
			cancel()
		}
	}
	sub, err := subscription.Open(ctx, c, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = sub.Close() })

	return func(each func([]string)) []string {
		got, err := textsOf(sub.Events(ctx), each)
		require.True(t, isLive, "%v", err)
		return got
	}
}

func ignore([]string) {}

// The counts are the round trips over gRPC until Open returns, until the last stored event, and until NoticeCaughtUp.
func TestRoundTripsOfANewSubscription(t *testing.T) {
	fromEnd := sparse
	fromEnd.From = es.End

	for name, tt := range map[string]struct {
		dialect server.Dialect
		cfg     subscription.Config
		want    [3]int
	}{
		"a stream":          {server.Dialect261(), subscription.Config{Stream: stream}, [3]int{1, 2, 2}},
		"$all":              {server.Dialect261(), subscription.Config{Stream: es.AllStreams}, [3]int{2, 3, 3}},
		"a filter":          {server.Dialect261(), sparse, [3]int{1, 1, 3}},
		"a filter from End": {server.Dialect261(), fromEnd, [3]int{1, 0, 2}},
		"a stream on 23.10": {server.Dialect2310(), subscription.Config{Stream: stream}, [3]int{2, 3, 3}},
		"a filter on 23.10": {server.Dialect2310(), sparse, [3]int{2, 3, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tt.dialect, func(t *testing.T, w *world) {
				for range 10 {
					w.write(t, stream, 1, 1)
					w.write(t, "other", 99, 1)
				}
				c := w.far(t, w.grpc())
				begun := time.Now()
				trips := func() int { return int(time.Since(begun) / roundTrip) }

				var got [3]int
				catchUp := untilLive(t, c, tt.cfg)
				got[0] = trips()
				catchUp(func([]string) { got[1] = trips() })
				got[2] = trips()
				require.Equal(t, tt.want, got)
			})
		})
	}
}

// The events that are written after the first page and before the confirmation are neither in that page nor live.
func TestThePageThatOpenRequestsDoesNotEndTheCatchUp(t *testing.T) {
	for _, pageSize := range []int{0, 1, 2} {
		for _, stored := range []int{0, 1, 4} {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				texts := restore.Texts("event", stored+2)
				p.Original.Write(t, stream, texts[:stored]...)
				p.Original.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.FilteredSubscribeToStream {
						return eventstoretest.Delay(time.Second)
					}
					return eventstoretest.Pass
				})
				time.AfterFunc(time.Second/2, func() { p.Original.Write(t, stream, texts[stored:]...) })

				cfg := sparse
				cfg.PageSize = pageSize
				catchUp := untilLive(t, p.Client, cfg)
				opened := time.Now()
				require.Equal(t, texts, catchUp(ignore))
				require.Zero(t, time.Since(opened), "the early end must not look like that of a node that lags")
			}, eventstoretest.Dev())
		}
	}
}

func TestThePageThatOpenRequestsIsDroppedAfterARestore(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, stream, "lost")
		p.Backup.Write(t, stream, "kept")
		catchUp := untilLive(t, p.Client, sparse)
		synctest.Wait()

		p.Restore()
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"kept"}, catchUp(ignore))
	}, eventstoretest.Dev())
}

// A node that lags rejects the position of the first page, and has reached it by the time of Recv.
func TestARejectionOfThePageThatOpenRequestsIsNotReported(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		texts := restore.Texts("event", 4)
		p.Backup.Write(t, stream, texts[:3]...)
		last, err := p.Backup.Direct.LastEvent(t.Context(), es.AllStreams, sparse.Where)
		require.NoError(t, err)

		cfg := sparse
		cfg.From = last.Checkpoint()
		catchUp := untilLive(t, p.Client, cfg)
		synctest.Wait()

		p.Original.Write(t, stream, texts...)
		require.Equal(t, texts[3:], catchUp(ignore))
	}, eventstoretest.Dev())
}

// The end that a node confirms can be an event that no read of $all returns.
func TestAFilterCatchesUpAtOnceWithAHiddenLastEvent(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		at := w.write(t, stream, 1, 1).Position
		w.write(t, "$persistentsubscription-$all::workers-checkpoint", 1, 1)

		searched := es.AtPosition(es.Position{Commit: at.Commit}) // the bridge goes on from here with a subscription
		for _, from := range []es.Checkpoint{es.Start, es.End, searched} {
			cfg := sparse
			cfg.From = from
			c := connect(t, w.grpc(), es.WithDialer(w.network.Dial))

			begun := time.Now()
			untilLive(t, c, cfg)(ignore)
			require.Zero(t, time.Since(begun), "from %v", from)
		}
	})
}
