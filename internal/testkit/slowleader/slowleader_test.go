package slowleader_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
)

func TestTheStepsOfARecreation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, srv := t.Context(), slowleader.Run(t)
		winner, rival := srv.Client(t), srv.Client(t)
		slowleader.Deleted(t, winner, "s")
		events := []eventstore.EventData{{Type: "t"}}
		begun := time.Now()
		_, err := winner.Append(ctx, "s", eventstore.NoStream, events)
		require.NoError(t, err)
		require.Greater(t, time.Since(begun), slowleader.Commit)

		stored := time.Now()
		_, err = rival.Append(ctx, "s", eventstore.NoStream, events)
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
		require.Positive(t, time.Since(stored))
		page, err := rival.ReadPage(ctx, "s", eventstore.Start, 1)
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
		require.EqualValues(t, 1, page.Last)
		metadata, err := rival.Metadata(ctx, "s")
		require.NoError(t, err)
		require.True(t, metadata.SoftDeleted())

		_, err = rival.Append(ctx, "s", eventstore.StreamExists, nil)
		require.NoError(t, err)
		require.Equal(t, slowleader.Recreation, time.Since(stored))
		_, err = rival.LastEvent(ctx, "s")
		require.NoError(t, err)
	})
}
