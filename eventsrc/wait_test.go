package eventsrc_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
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
