package boltstore_test

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

func TestVerifyAndRepair(t *testing.T) { synctest.Test(t, testVerifyAndRepair) }

func testVerifyAndRepair(t *testing.T) {
	const stream = "order-größe"
	db, bucket := open(t, filepath.Join(t.TempDir(), "test.db")), []byte("orders")
	store, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		orders, err := tx.CreateBucket(bucket)
		require.NoError(t, err)
		return orders.Put([]byte(stream), []byte("wrong "))
	}))
	rows := listener.Rows[*bbolt.Tx]{
		Read: func(_ context.Context, tx *bbolt.Tx, stream string) (string, error) {
			return string(tx.Bucket(bucket).Get([]byte(stream))), nil
		},
		Delete: func(_ context.Context, tx *bbolt.Tx, stream string) error {
			return tx.Bucket(bucket).Delete([]byte(stream))
		},
	}

	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	_, err = client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), OnCaughtUp: func(context.Context) { stop() }}
	l, err := listener.NewTx(client, cfg, store, func(ctx context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
		row, _ := rows.Read(ctx, tx, e.Event.Stream)
		return tx.Bucket(bucket).Put([]byte(e.Event.Stream), []byte(row+e.Event.Type))
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))

	verify := func() (found []listener.Difference) {
		for difference, err := range listener.Verify(t.Context(), l, rows) {
			require.NoError(t, err)
			found = append(found, difference)
		}
		return found
	}
	for range 2 {
		require.Equal(t, []listener.Difference{{Stream: stream, Stored: "wrong placed", Rebuilt: "placed"}}, verify())
	}
	require.NoError(t, listener.Repair(t.Context(), l, rows, stream))
	require.Empty(t, verify())
}
