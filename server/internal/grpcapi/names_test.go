package grpcapi_test

import (
	"io"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

func TestANameThatNoTrailerCanHaveEndsACallWithoutAStatus(t *testing.T) {
	t.Parallel()
	for _, stream := range []string{"müller", "two\nlines", "a\x7f"} {
		withStreams(t, server.Config{Dialect: server.Dialect2310()}, func(t *testing.T, c streamsClient) {
			c.fill(stream, 1)
			live := c.read("stream{name{name:%q} end{}} subscribe{}", stream).expect("confirmation")
			require.Equal(t, rpc.OK, c.remove("Tombstone", stream).code)
			live.isReset()
			c.read("stream{name{name:%q} start{}} count:1", stream).hasStatus500()
		})
	}
}

func TestTheNameOfAGroupIsInATrailerToo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{Dialect: server.Dialect261()})
		g.open(groupService+"Delete", g.request(&rpcpb.GroupDelete{}, `options{group:"grün" %s}`, groupOnS)).hasStatus500()

		const source = `stream{name:"müller"}`
		g.ok(g.change("Create", `stream{stream{name:"müller"} start{}}`, ""))
		consumer := g.join(source, 1)
		g.ok(g.call(groupService+"Delete", nil, g.request(&rpcpb.GroupDelete{}, `options{group:"g" %s}`, source)))
		consumer.isReset()
	})
}

func TestDialectsWithoutGRPCEscapeNamesInTrailers(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{}, func(t *testing.T, c streamsClient) {
		require.Equal(t, rpc.OK, c.remove("Tombstone", "müller").code)
		again := c.remove("Tombstone", "müller")
		require.Equal(t, rpc.FailedPrecondition, again.code)
		require.Equal(t, "m%C3%BCller", again.trailers.Get("Stream-Name"))
	})
}

func (o *openCall) hasStatus500() {
	o.t.Helper()
	require.False(o.t, o.receive(nil))
	require.Equal(o.t, http.StatusInternalServerError, o.reply.StatusCode)
	require.Empty(o.t, o.reply.Header.Get("Content-Type"))
	require.Nil(o.t, rpc.ReadStatus(o.reply.Header))
}

// isReset skips the remaining replies of a call that has begun.
func (o *openCall) isReset() {
	o.t.Helper()
	_, err := io.Copy(io.Discard, o.reply.Body)
	require.ErrorContains(o.t, err, "INTERNAL_ERROR")
}
