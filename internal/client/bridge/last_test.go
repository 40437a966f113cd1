package bridge_test

import (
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
		for stream, last := range map[string]int64{"missing": -1, "deleted": 2} {
			before := len(p.Calls())
			var failure error
			for _, err := range c.ReadStream(t.Context(), stream, es.Start) {
				failure = err
			}
			require.ErrorIs(t, failure, es.ErrStreamNotFound)
			require.Len(t, p.Calls(), before+1)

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
