package server_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

func TestStoppedProjectionsCatchUpWhenTheyAreEnabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		s, err := server.Start(server.Config{Listen: network.Listen, NoAuth: true, Projections: true, ProjectionsStopped: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		c, err := eventstore.Connect(t.Context(), s.URL(), eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		linked := func(stream string) bool {
			require.NoError(t, s.WaitForProjections(t.Context()))
			_, err := c.ReadEvent(t.Context(), stream, eventstore.Start)
			return err == nil
		}
		_, err = c.AppendOne(t.Context(), "order-7", eventstore.Any, eventstore.JSONEvent("placed", nil))
		require.NoError(t, err)
		require.False(t, linked("$ce-order"))

		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.HTTPURL()+"/projection/$by_category/command/enable", http.NoBody)
		require.NoError(t, err)
		reply, err := (&http.Transport{DialContext: network.Dial, DisableKeepAlives: true}).RoundTrip(r)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		require.True(t, linked("$ce-order"))
		require.False(t, linked("$et-placed"))
	})
}
