package health_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
)

// docs/how-to/observability.md has a row for each of these causes.
func TestAListenerThatRefusesToGoOnShowsWhy(t *testing.T) {
	causes := map[string]func(*testing.T, *incidents.Scene, *listener.Config){
		"events were removed before they were read": func(t *testing.T, s *incidents.Scene, _ *listener.Config) {
			s.Append("order-1", 2)
			require.NoError(t, s.Client.TruncateBefore(t.Context(), "order-1", 3))
		},
		"Config.Where may select more events": func(_ *testing.T, _ *incidents.Scene, cfg *listener.Config) {
			cfg.Where = eventstore.EventTypePrefix("p")
		},
	}
	for cause, change := range causes {
		for _, store := range []string{"Report", "StreamStore", "Partitions"} {
			t.Run(cause+"/"+store, func(t *testing.T) {
				inBubble(t, incidents.Options{Server: withoutProjections}, func(t *testing.T, s *incidents.Scene) {
					cfg := listener.Config{Name: "l", Stream: "order-1", Where: eventstore.EventTypePrefix("placed")}
					cfg.Store = listener.StreamStore(s.Client, "c-")
					switch store {
					case "Report":
						cfg.Store, cfg.Report = newDatabase(t), true
					case "Partitions":
						cfg.Partitions = 2
					}
					run := func() error {
						l, err := listener.New(s.Client, cfg, handling(0))
						require.NoError(t, err)
						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						defer cancel()
						return l.Run(ctx)
					}
					s.Append("order-1", 1)
					require.NoError(t, run())
					change(t, s, &cfg)
					require.ErrorContains(t, run(), cause)

					item := itemOf(t, check(t, new(health.Checker), s), "l")
					require.Equal(t, health.Stopped, item.Verdict)
					require.True(t, item.Problem)
					require.Len(t, item.CauseLines(), 1)
					require.Contains(t, item.CauseLines()[0], cause)
				})
			})
		}
	}
}
