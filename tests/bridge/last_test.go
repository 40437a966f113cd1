package bridge_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
)

func TestOnlyReadsThatReturnTheLastNumberAskForIt(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "deleted", 3)
		_, err := w.tcp.Delete(t.Context(), "deleted", es.Any)
		require.NoError(t, err)
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		var calls atomic.Int64
		p.OnCall(func(*grpcproxy.Call) { calls.Add(1) })
		for stream, last := range map[string]int64{"missing": -1, "deleted": 2} {
			calls.Store(0)
			var failure error
			for _, err := range c.ReadStream(t.Context(), stream, es.Start) {
				failure = err
			}
			require.ErrorIs(t, failure, es.ErrStreamNotFound)
			require.EqualValues(t, 1, calls.Load())

			page, err := c.ReadPage(t.Context(), stream, es.Start, 1)
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.Equal(t, last, page.Last)

			pager := c.Pager(stream, 0)
			page, err = pager.Read(t.Context(), es.Start)
			pager.Close()
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.Equal(t, last, page.Last)
		}
	})
}
