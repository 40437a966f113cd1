package server_test

import (
	"errors"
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

// A stopped projection misses no event and writes no link twice.
func TestAStoppedProjectionMissesNoEventAfterARestart(t *testing.T) {
	for name, stopped := range map[string]bool{"never enabled": true, "disabled": false} {
		t.Run(name, func(t *testing.T) {
			cfg := server.Config{DB: t.TempDir(), NoAuth: true, Projections: true, ProjectionsStopped: stopped}
			// life starts the server, sends a command, appends an event, and returns the events of $et-placed.
			life := func(command string) (numbers []int64) {
				synctest.Test(t, func(t *testing.T) {
					network := memnet.New()
					cfg.Listen = network.Listen
					s, err := server.Start(cfg)
					require.NoError(t, err)
					defer func() { require.NoError(t, s.Close()) }()
					c, err := eventstore.Connect(t.Context(), s.URL(), eventstore.WithDialer(network.Dial))
					require.NoError(t, err)
					defer func() { require.NoError(t, c.Close()) }()
					r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.HTTPURL()+"/projection/"+command, http.NoBody)
					require.NoError(t, err)
					reply, err := (&http.Transport{DialContext: network.Dial, DisableKeepAlives: true}).RoundTrip(r)
					require.NoError(t, err)
					require.NoError(t, reply.Body.Close())
					require.Equal(t, http.StatusOK, reply.StatusCode)
					_, err = c.AppendOne(t.Context(), "order-7", eventstore.Any, eventstore.JSONEvent("placed", nil))
					require.NoError(t, err)
					require.NoError(t, s.WaitForProjections(t.Context()))
					for e, err := range c.ReadStream(t.Context(), "$et-placed", eventstore.Start) {
						if !errors.Is(err, eventstore.ErrStreamNotFound) {
							require.NoError(t, err)
							numbers = append(numbers, e.Event.Number)
						}
					}
				})
				return numbers
			}
			first := "$by_event_type/command/disable"
			if stopped {
				first = "$by_category/command/enable"
			}
			require.Empty(t, life(first))
			require.Equal(t, []int64{0, 1}, life("$by_event_type/command/enable"))
			require.Equal(t, []int64{0, 1, 2}, life("$by_event_type/command/enable"), "no link is written twice")
		})
	}
}
