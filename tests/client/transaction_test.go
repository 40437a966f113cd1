package client_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

func TestATransactionLosesNoWriteToItsCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.ForceEmbedded())
		c := srv.Client(t)
		tx, err := c.StartTransaction(t.Context(), "s", eventstore.NoStream)
		require.NoError(t, err)

		// The server declines the write once, so that a commit could overtake it.
		var once sync.Once
		srv.Intercept(func(f *eventstoretest.Frame) (fault eventstoretest.Fault) {
			if f.Command == messages.TransactionWrite {
				once.Do(func() { fault = eventstoretest.TooBusy() })
			}
			return fault
		})
		go func() { assert.NoError(t, tx.Write(t.Context(), numbered(2))) }()
		time.Sleep(time.Microsecond)

		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1}, visible(t, c, "s"))
		require.ErrorIs(t, tx.Write(t.Context(), numbered(1)), eventstore.ErrInvalidTransaction)
	})
}
