package eventsrc_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// contested is a storage in which a rival wins every race, after the append has taken some time.
type contested struct {
	eventsrc.Storage
	takes    time.Duration
	attempts atomic.Int64
}

func (c *contested) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	c.attempts.Add(1)
	time.Sleep(c.takes)

	rival := events[0].WithNewID()
	if _, err := c.Storage.Append(ctx, stream, eventstore.Any, []eventstore.EventData{rival}); err != nil {
		return eventstore.WriteResult{}, err
	}
	return c.Storage.Append(ctx, stream, expected, events)
}

// Only many attempts find a gap of a busy rival, but each must be followed by a much longer pause.
func TestTheQuickerAnAttemptTheMoreOftenItIsRetried(t *testing.T) {
	for takes, want := range map[time.Duration]struct{ least, most int64 }{
		time.Millisecond:       {401, 401},
		20 * time.Millisecond:  {60, 101},
		100 * time.Millisecond: {21, 21},
		time.Second:            {21, 21},
	} {
		synctest.Test(t, func(t *testing.T) {
			storage := &contested{Storage: eventsrc.Memory(), takes: takes}
			_, accounts := newAccounts(storage, accountConfig{})
			start := time.Now()

			_, err := accounts.Update(t.Context(), "7", func(Account) ([]AccountEvent, error) { return deposits(1), nil })

			require.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
			attempts := storage.attempts.Load()
			require.GreaterOrEqual(t, attempts, want.least, takes)
			require.LessOrEqual(t, attempts, want.most, takes)

			paused := time.Since(start) - time.Duration(attempts)*takes
			require.LessOrEqual(t, paused, 14350*time.Millisecond, takes)
			require.Greater(t, paused, 2*time.Second, takes)
		})
	}
}
