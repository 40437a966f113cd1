package program

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowWriter needs this long for each write.
type slowWriter time.Duration

func (w slowWriter) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(w))
	return len(b), nil
}

func TestOnlyWaitingAfterAnInterruptCountsAgainstTheOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		w := AbandonAfter(ctx, slowWriter(2*time.Second), 5*time.Second)
		write := func() error {
			_, err := io.WriteString(w, "line\n")
			return err
		}

		for range 10 {
			require.NoError(t, write())
		}

		interrupt()
		time.Sleep(time.Hour) // as copy --follow, which finishes its work
		start := time.Now()
		require.NoError(t, write())
		require.NoError(t, write())
		require.ErrorIs(t, write(), ErrAbandoned)
		require.ErrorIs(t, write(), ErrAbandoned)
		require.Equal(t, 5*time.Second, time.Since(start))

		time.Sleep(time.Minute) // until the abandoned write has ended
	})
}
