package catchup

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// Releases up to 2c300d75 read a Category from its index, and skipped to the last event of $idx-all where that ended.
func TestACategoryContinuesAtTheCheckpointsOfIndexes(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 2, 1)
		w.write(t, "other-1", 2, 1)
		c, ctx := w.far(t, w.grpc()), t.Context()
		page, err := c.ReadPage(ctx, es.AllStreams, es.Start, 1, index)
		require.NoError(t, err)
		indexEnd, err := c.LastEvent(ctx, es.AllStreams, es.StreamPrefix("$idx-all"))
		require.NoError(t, err)
		w.write(t, stream, 1, 1)

		where, later := es.Category("account"), []string{"1@account-1", "2@account-1"}
		for _, test := range []struct {
			from es.Checkpoint
			want []string
		}{
			{page.Events[0].Checkpoint(), later},
			{page.Next, later},
			{indexEnd.Checkpoint(), later[1:]},
		} {
			for protocol, target := range w.targets() {
				c := w.far(t, target)
				require.Equal(t, test.want, mustNames(t, c.ReadAll(ctx, test.from, where)), protocol)
				cfg := subscription.Config{Stream: es.AllStreams, From: test.from, Where: where}
				require.Equal(t, test.want, mustNames(t, subscribed(forAWhile(t), c, cfg)), protocol)
			}
		}
	})
}

func TestSeveralCategories(t *testing.T) {
	for _, test := range []struct {
		dialect server.Dialect
		target  func(*eventstoretest.Server) string
	}{
		{server.Dialect{}, (*eventstoretest.Server).URL},        // the client applies the filter
		{server.Dialect261(), (*eventstoretest.Server).GRPCURL}, // the server does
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
		_, err := private.FilterMessage(invalid)
		require.ErrorIs(t, err, es.ErrArgument)
	}
}
