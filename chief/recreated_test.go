package chief_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/messages"
)

func TestACommandSeesTheEventThatHasJustRecreatedItsEntity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := slowleader.Run(t)
		first, second := start(t, srv.Client(t), chief.Config{}), start(t, srv.Client(t), chief.Config{})
		slowleader.Deleted(t, srv.Client(t), "bank-7")
		first.ok("7", "5")
		require.EqualValues(t, 6, balanceOf(second.ok("7", "1").GetState()))
	})
}

func TestAQuerySeesTheEventThatHasJustRecreatedItsEntity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := slowleader.Run(t)
		first, second := start(t, srv.Client(t), chief.Config{}), start(t, srv.Client(t), chief.Config{})
		slowleader.Deleted(t, srv.Client(t), "bank-7")
		slowleader.Deleted(t, srv.Client(t), "bank-8")
		first.ok("7", "5")
		state, err := second.state("7")
		require.NoError(t, err)
		require.EqualValues(t, 5, balanceOf(state.GetState()))
		first.ok("8", "1")
		require.Len(t, second.revisions("8", 0), 1)
	})
}

func TestDeletedEntitiesHoldUpNoQueryWhileTheLeaderAnswersNoWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		n := start(t, srv.Client(t), chief.Config{})
		n.ok("open", "1")
		const deleted = 40 // more than any semaphore lets in
		for i := range deleted {
			slowleader.Deleted(t, srv.Client(t), "bank-"+strconv.Itoa(i))
		}
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		startedAt := time.Now()
		commands, cancel := context.WithCancel(t.Context())
		var writers, readers sync.WaitGroup
		for i := range deleted {
			id := strconv.Itoa(i)
			writers.Go(func() {
				_, err := n.process(commands, id, "1")
				assert.Error(t, err)
			})
			readers.Go(func() {
				list, err := n.history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{EntityId: id})
				assert.Empty(t, list.GetRevisions())
				assert.NoError(t, err)
			})
			readers.Go(func() {
				_, err := n.state(id)
				assert.Equal(t, codes.NotFound, status.Code(err), err)
			})
		}
		synctest.Wait()
		_, err := n.state("open")
		require.NoError(t, err)
		require.Len(t, n.revisions("open", 0), 1)
		require.Zero(t, time.Since(startedAt), "the queries of another entity have waited")

		readers.Wait()
		require.Equal(t, 200*time.Millisecond, time.Since(startedAt))
		cancel()
		writers.Wait()
	})
}

func TestAQueryThatTimesOutDoesNotCallARecreatedEntityMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		n := start(t, srv.Client(t), chief.Config{Timeout: 50 * time.Millisecond})
		slowleader.Deleted(t, srv.Client(t), "bank-7")
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents { // the question whether the stream is being recreated
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})

		_, err := n.state("7")
		require.Equal(t, codes.DeadlineExceeded, status.Code(err), err)

		_, err = n.history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{EntityId: "7"})
		require.Equal(t, codes.DeadlineExceeded, status.Code(err), err)
	})
}
