//go:build linux

package mongodb

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"golang.org/x/sync/errgroup"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

// What the manual says about the guard, and about the cases that it does not cover.
func TestTheGuard(t *testing.T) {
	set := runReplicaSet(t, 1)

	t.Run("instances that create the same documents at once get no duplicate key error", func(t *testing.T) {
		f := newFixture(t, set)
		for id := range 200 {
			f.deposit(fmt.Sprint(id), 1, 20)
		}
		var batch []eventstore.ResolvedEvent
		for e, err := range f.client.ReadAll(t.Context(), eventstore.Start, f.cfg.Where) {
			require.NoError(t, err)
			batch = append(batch, e)
		}
		writes, err := writesFor(batch)
		require.NoError(t, err)
		var instances errgroup.Group
		for range 8 {
			instances.Go(func() error {
				_, err := f.accounts.BulkWrite(t.Context(), writes)
				return err
			})
		}
		require.NoError(t, instances.Wait())
		require.NoError(t, f.check())
	})

	t.Run("the handler passes listenertest, also with an event that it ignores", func(t *testing.T) {
		f := newFixture(t, set)
		f.deposit("7", 1, 20)
		_, err := f.client.AppendOne(t.Context(), "account-8", eventstore.NoStream, eventstore.JSONEvent("Renamed", "ann"))
		require.NoError(t, err)
		f.deposit("9", 300)
		require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
			New: func() (*listener.Listener, error) { return newListener(f.client, f.accounts, f.cfg) },
			Empty: func(ctx context.Context) error {
				_, err := f.accounts.DeleteMany(ctx, bson.M{})
				return err
			},
			Dump: func(context.Context) ([]string, error) { return []string{fmt.Sprint(f.documents())}, nil }, //nolint:contextcheck // it has the test's
		}))
	})

	t.Run("the stored error of a refused write quotes no value", func(t *testing.T) {
		f := newFixture(t, set)
		unique := mongo.IndexModel{Keys: bson.M{"balance": 1}, Options: options.Index().SetUnique(true)}
		_, err := f.accounts.Indexes().CreateOne(t.Context(), unique)
		require.NoError(t, err)
		f.cfg.OnFailure = listener.RetryThenSkip(1)
		f.deposit("7", 987654321)
		f.deposit("8", 987654321)
		f.catchUp()
		var stored []string
		for failure, err := range listener.Failures(t.Context(), f.client, listener.SkippedStream(f.cfg.Name)) {
			require.NoError(t, err)
			stored = append(stored, failure.Error)
		}
		require.Len(t, stored, 1)
		require.Contains(t, stored[0], "the code 11000")
		require.NotContains(t, stored[0], "987654321")
	})

	t.Run("a document without a version takes the next event", func(t *testing.T) {
		f := newFixture(t, set)
		_, err := f.accounts.InsertOne(t.Context(), bson.M{"_id": "7", "balance": 300})
		require.NoError(t, err)
		f.deposit("7", 1)
		f.catchUp()
		require.Equal(t, account{"7", 0, 301}, f.documents()["7"])
	})

	t.Run("the replay of a skipped event is lost", func(t *testing.T) {
		f := newFixture(t, set)
		f.cfg.OnFailure = listener.RetryThenSkip(1)
		f.refuse(bson.M{"version": 1})
		f.deposit("7", 1, 20, 300)
		f.catchUp()
		f.refuse()
		handled, err := f.newListener().ReplayFailed(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, handled)
		require.Equal(t, account{"7", 2, 301}, f.documents()["7"])
	})

	t.Run("a repeated event brings a deleted document back", func(t *testing.T) {
		f := newFixture(t, set)
		f.deposit("7", 1)
		f.catchUp()
		_, err := f.accounts.DeleteOne(t.Context(), bson.M{"_id": "7"})
		require.NoError(t, err)
		require.NoError(t, f.cfg.Store.Save(t.Context(), f.cfg.Name, eventstore.Start))
		f.catchUp()
		require.Contains(t, f.documents(), "7")
	})

	t.Run("a second stream of a document loses events", func(t *testing.T) {
		f := newFixture(t, set)
		f.cfg.Where = f.cfg.Where.Or("bonus")
		f.deposit("7", 1)
		_, err := f.client.AppendOne(t.Context(), "bonus-7", eventstore.NoStream, eventstore.JSONEvent("Deposited", map[string]int{"amount": 20}))
		require.NoError(t, err)
		_, err = f.client.AppendOne(t.Context(), "bonus-7", eventstore.Any, eventstore.JSONEvent("Deposited", map[string]int{"amount": 300}))
		require.NoError(t, err)
		f.catchUp()
		require.Equal(t, account{"7", 1, 301}, f.documents()["7"])
	})
}
