package persistent_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

func TestFailuresAreLogged(t *testing.T) {
	type consume func(ctx context.Context, c *eventstore.Client, s *persistent.Subscription) error
	run := func(h func() error) consume {
		return func(ctx context.Context, _ *eventstore.Client, s *persistent.Subscription) error {
			return s.Run(ctx, 1, func(context.Context, *persistent.Message) error { return h() })
		}
	}
	for name, tt := range map[string]struct {
		consume    consume
		maxRetries int
		says       map[string]int
	}{
		"no trouble": {run(func() error { return nil }), 0, map[string]int{"level=": 0}},
		"a panic": {
			run(func() error { panic("a mistake") }), 2,
			map[string]int{"notice=Failed": 1, `msg="message parked" event=`: 2, `retries=2 err="the handler panicked: a mistake"`: 2},
		},
		"the handler parks": {
			run(func() error { return &persistent.NackError{Action: persistent.ActionPark, Reason: "why"} }), 0,
			map[string]int{"notice=Failed": 0, "message parked": 2},
		},
		"the handler asks for retries": {
			run(func() error { return &persistent.NackError{Delay: time.Millisecond} }), 0, map[string]int{"notice=Failed": 1},
		},
		"no acknowledgements": {func(ctx context.Context, _ *eventstore.Client, s *persistent.Subscription) error {
			for range s.Messages(ctx) { //nolint:errcheck // the log is what counts
				continue
			}
			return nil
		}, 0, map[string]int{"notice=WindowFull": 1}},
		"the group is deleted": {func(ctx context.Context, c *eventstore.Client, s *persistent.Subscription) error {
			if err := persistent.Delete(ctx, c, stream, group); err != nil {
				return err
			}
			for range s.Messages(ctx) { //nolint:errcheck // the log is what counts
				continue
			}
			return nil
		}, 0, map[string]int{"notice=Lost": 1, `level=ERROR msg="a persistent subscription has ended"`: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t,
					eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
				settings := persistent.DefaultSettings()
				settings.MaxRetries = 2
				require.NoError(t, persistent.Create(t.Context(), c, stream, group, settings))
				_, err := c.Append(t.Context(), stream, eventstore.NoStream, []eventstore.EventData{{Type: "placed"}, {Type: "placed"}})
				require.NoError(t, err)
				s, err := persistent.Join(t.Context(), c, persistent.Config{
					Stream: stream, Group: group, Window: 2, MaxRetries: tt.maxRetries, StallAfter: time.Second,
				})
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				defer cancel()
				require.NoError(t, tt.consume(ctx, c, s))
				require.NoError(t, s.Close())
				for says, times := range tt.says {
					require.Equal(t, times, strings.Count(log.String(), says), "%s in %s", says, &log)
				}
			})
		})
	}
}

func TestStringDoesNotPanicForAnUnknownValue(t *testing.T) {
	require.Equal(t, "NoStream", persistent.NoticeNoStream.String())
	require.Equal(t, "Kind(7)", (persistent.NoticeNoStream + 1).String())
	require.Equal(t, "Kind(-1)", persistent.Kind(-1).String())
	require.NotEmpty(t, persistent.Action(-1).String())
	require.NotEmpty(t, persistent.Action(99).String())
}
