package eventsrc_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
)

// askedModel records what it is asked to wait for, and fails for the stream "broken".
type askedModel struct{ asked []eventsrc.Token }

var errBrokenModel = errors.New("broken")

func (m *askedModel) WaitFor(_ context.Context, stream string, number int64) error {
	m.asked = append(m.asked, eventsrc.Token{Stream: stream, Sequence: number})
	if stream == "broken" {
		return errBrokenModel
	}
	return nil
}

func TestWaitForTheResultOfAWrite(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		stream, accounts := newAccounts(storage, accountConfig{})
		after, err := accounts.Update(ctx, "7", store(Opened{"Ann"}))
		require.NoError(t, err)
		result, err := stream.Save(ctx, "eu-8", stream.Insert(Opened{"Bob"}, Deposited{5}))
		require.NoError(t, err)

		var model askedModel
		require.NoError(t, eventsrc.WaitFor(ctx, &model, after.Token(), stream.Token("eu-8", result)))
		require.Equal(t, []eventsrc.Token{{Stream: "account-7", Sequence: 0}, {Stream: "account-eu-8", Sequence: 1}}, model.asked)

		require.ErrorIs(t, eventsrc.WaitFor(ctx, &model, eventsrc.Token{Stream: "broken"}, after.Token()), errBrokenModel)
		require.Len(t, model.asked, 3)
	})
}

func TestWaitForATransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := distantServer(t)()
		storage := eventsrc.On(client)
		_, accounts := newAccounts(storage, accountConfig{})
		owners := eventsrc.NewView(eventsrc.NewStream(storage, "owner", accountEvents), accountConfig{Evolve: evolve})
		result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			owners.Emit(tx, "ann", Opened{"Ann"})
			accounts.Emit(tx, "1", Opened{"Ann"})
			accounts.Emit(tx, "2", Opened{"Ann"}, Deposited{5})
			return nil
		})
		require.NoError(t, err)

		// waitFor returns how many events a new, slow listener has handled when the wait ends.
		waitFor := func(where eventstore.Filter, result eventsrc.TxResult) (int64, error) {
			var handled atomic.Int64
			cfg := listener.Config{Stream: eventstore.AllStreams, Where: where}
			l, err := listener.New(client, cfg, func(context.Context, eventstore.ResolvedEvent) error {
				time.Sleep(time.Second)
				handled.Add(1)
				return nil
			})
			require.NoError(t, err)
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			running.Go(func() { assert.NoError(t, l.Run(ctx)) })
			err = eventsrc.WaitForTx(ctx, l, result)
			return handled.Load(), err
		}
		handled, err := waitFor(eventstore.Category("account"), result)
		require.NoError(t, err)
		require.EqualValues(t, 3, handled)
		handled, err = waitFor(eventstore.Category("account").Or("owner"), result)
		require.NoError(t, err)
		require.EqualValues(t, 4, handled)

		_, err = waitFor(eventstore.Category("order"), result)
		require.ErrorIs(t, err, listener.ErrNotFollowed, "it follows none of the streams")
		_, err = waitFor(eventstore.StreamPrefix("$idx-et-account-opened"), result)
		require.ErrorIs(t, err, listener.ErrNotFollowed, "it receives the first event of account-2, but not that of the token")
		_, err = waitFor(eventstore.Category("order"), eventsrc.TxResult{})
		require.NoError(t, err)
	})
}

func TestWaitForATransactionReturnsOtherErrors(t *testing.T) {
	result := eventsrc.TxResult{Tokens: []eventsrc.Token{{Stream: "account-7"}, {Stream: "broken"}}}
	require.ErrorIs(t, eventsrc.WaitForTx(t.Context(), new(askedModel), result), errBrokenModel)
}
