package catchup

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func TestACategoryScansOnlyWhatIsNotIndexed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev())
		node := restore.Node{Server: srv, Direct: srv.Client(t)}
		c, ctx := node.Direct, t.Context()
		node.Write(t, stream, "indexed")
		node.Write(t, "other-1", restore.Texts("other", 5)...)
		time.Sleep(time.Second)
		indexEnd, err := c.LastEvent(ctx, "other-1")
		require.NoError(t, err)
		defer srv.HoldIndexes()()
		node.Write(t, stream, "only in the log")

		var firstScan atomic.Int64 // where the first filtered read of the log has begun
		firstScan.Store(-1)
		var refusesAll atomic.Bool
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var m pb.FilteredReadAllEvents
			isRead := f.Command == messages.FilteredReadAllEventsForward || f.Command == messages.FilteredReadAllEventsBackward
			if !isRead || (messages.Reply{Body: f.Body}).Unmarshal(&m) != nil {
				return eventstoretest.Pass
			}
			switch prefix := m.GetFilter().GetData()[0]; {
			case prefix == "$idx-all" && refusesAll.Load():
				return eventstoretest.Answer(messages.BadRequest, []byte("a scavenge has removed the last entries"))
			case prefix[0] != '$':
				firstScan.CompareAndSwap(-1, m.GetCommitPosition())
			}
			return eventstoretest.Pass
		})
		both := []string{"0@account-1", "1@account-1"}
		for category, want := range map[string][]string{"account": both, "empty": nil} {
			where := es.Category(category)
			for _, read := range []events{
				c.ReadAll(ctx, es.Start, where),
				subscribed(forAWhile(t), c, subscription.Config{Stream: es.AllStreams, Where: where}),
			} {
				require.Equal(t, want, mustNames(t, read))
				require.GreaterOrEqual(t, firstScan.Swap(-1), indexEnd.Position.Commit, category)
			}
		}
		refusesAll.Store(true)
		require.Equal(t, both, mustNames(t, c.ReadAll(ctx, es.Start, es.Category("account"))))
		require.Less(t, firstScan.Load(), indexEnd.Position.Commit)
		require.Positive(t, firstScan.Load())
	})
}

func TestSeveralCategories(t *testing.T) {
	for _, test := range []struct {
		dialect server.Dialect
		target  func(*eventstoretest.Server) string
	}{
		{server.Dialect{}, (*eventstoretest.Server).URL},        // the client applies the filter
		{server.Dialect261(), (*eventstoretest.Server).GRPCURL}, // each category has an index
	} {
		synctest.Test(t, func(t *testing.T) {
			test.dialect.TLS = false
			srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.NoAuth(), eventstoretest.WithServer(server.Config{Dialect: test.dialect}))
			ctx := t.Context()
			c, err := es.Connect(ctx, test.target(srv), es.WithDialer(srv.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			write := func() {
				for _, name := range []string{"order-1", "orders-1", "account-1", "order", "other-1"} {
					_, err := c.Append(ctx, name, es.Any, []es.EventData{{Type: "happened"}, {Type: "$system"}})
					require.NoError(t, err)
				}
			}
			write()
			time.Sleep(time.Second) // for the indexes
			one := es.Category("order")
			both := one.Or("account", "order")
			require.Equal(t, []string{"0@order-1"}, mustNames(t, c.ReadAll(ctx, es.Start, one)))
			require.Equal(t, []string{"0@order-1", "0@account-1"}, mustNames(t, c.ReadAll(ctx, es.Start, both)))
			require.Equal(t, []string{"0@account-1", "0@order-1"}, mustNames(t, c.ReadAll(ctx, es.End, both, es.Backward())))

			sub, err := subscription.Open(ctx, c, subscription.Config{Stream: es.AllStreams, Where: both})
			require.NoError(t, err)
			defer func() { require.NoError(t, sub.Close()) }()
			require.Equal(t, []string{"0@order-1", "0@account-1"}, mustNames(t, sub.Events(forAWhile(t))))
			write()
			require.Equal(t, []string{"2@order-1", "2@account-1"}, mustNames(t, sub.Events(forAWhile(t))))
		})
	}
}

func TestOrRejectsWhatIsNoCategory(t *testing.T) {
	for _, invalid := range []es.Filter{
		es.Category("a").Or("b", ""), es.Category("a").Or("b-c", "d"), es.Category("$a").Or("b"), es.StreamPrefix("a-").Or("b"), es.Filter{}.Or("b"),
	} {
		_, err := invalid.Message()
		require.ErrorIs(t, err, es.ErrArgument)
	}
}
