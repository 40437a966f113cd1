package persistent_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// A handler parks a message itself at its last failure, or leaves this to Run, so that the server stores the error. It
// gets the message as often as the settings of the group say. Version 3.9 does not report the retries, so that the
// server parks the message.
func TestHandlersParkAtTheLastRetry(t *testing.T) {
	const byClient, byServer = `Client explicitly NAK'ed message.\nno such customer`, "Reached retry count of 2"
	for name, test := range map[string]struct {
		dialect    server.Dialect
		maxRetries int // of Config
		reason     string
	}{
		"3.9.3":                    {server.Dialect393(), 0, byServer},
		"4.1":                      {server.Dialect41(), 0, byClient},
		"20.10":                    {server.Dialect20(), 0, byClient},
		"3.9.3, Config.MaxRetries": {server.Dialect393(), 2, byServer},
		"4.1, Config.MaxRetries":   {server.Dialect41(), 2, byClient},
		"20.10, Config.MaxRetries": {server.Dialect20(), 2, byClient},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // it waits for the retries
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			test.dialect.TLS = false
			srv, err := server.Start(server.Config{Dialect: test.dialect})
			require.NoError(t, err)
			defer func() { _ = srv.Close() }()
			var logged strings.Builder
			client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"),
				eventstore.WithLogger(slog.New(slog.NewTextHandler(&logged, nil))))
			require.NoError(t, err)
			defer func() { _ = client.Close() }()
			_, err = client.AppendOne(ctx, "orders", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
			require.NoError(t, err)
			settings := persistent.DefaultSettings()
			settings.MaxRetries = 2
			require.NoError(t, persistent.Create(ctx, client, "orders", "billing", settings))

			var notices []string
			sub, err := persistent.Join(ctx, client, persistent.Config{
				Stream: "orders", Group: "billing", MaxRetries: test.maxRetries,
				OnNotice: func(n persistent.Notice) {
					if n.Kind == persistent.NoticeFailed {
						notices = append(notices, n.String())
					}
				},
			})
			require.NoError(t, err)
			running, stop := context.WithCancel(ctx)
			ended := make(chan error, 1)
			calls := 0
			go func() {
				ended <- sub.Run(running, 1, func(_ context.Context, m *persistent.Message) error {
					calls++
					err := errors.New("no such customer")
					if test.maxRetries == 0 && m.Retries >= settings.MaxRetries {
						return &persistent.NackError{Action: persistent.ActionPark, Reason: err.Error()}
					}
					return err
				})
			}()
			var parked eventstore.Page
			require.Eventually(t, func() bool {
				parked, err = client.ReadPage(ctx, "$persistentsubscription-orders::billing-parked", eventstore.Start, 10)
				return err == nil && len(parked.Events) > 0
			}, 30*time.Second, 5*time.Millisecond)
			stop()
			require.NoError(t, <-ended)
			require.NoError(t, sub.Close())
			require.NoError(t, client.Close())
			require.Contains(t, string(parked.Events[0].Link.Metadata), test.reason)
			require.Equal(t, settings.MaxRetries+1, calls)
			require.Equal(t, `Failed "orders::billing", event 0@orders, retries 0: no such customer`, notices[0])
			require.Contains(t, logged.String(), "event=0@orders")
		})
	}
}

// The reason outlasts the erasure of personal data.
func TestTheReasonOfAParkedMessageQuotesNoValue(t *testing.T) {
	inWorlds(t, []setup{grpc261}, func(t *testing.T, w *world) {
		w.add(stream)
		settings := persistent.DefaultSettings()
		settings.MaxRetries = 0
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, persistent.Config{Stream: stream, Group: group}, settings)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error {
			return errors.New(`add: ERROR: date/time field value out of range: "23.07.1984" (SQLSTATE 22008)`)
		}))
		require.NoError(t, sub.Close())
		reasons := strings.Join(w.parkedReasons(stream), "")
		require.Contains(t, reasons, "add: the database refused a value with SQLSTATE 22008")
		require.NotContains(t, reasons, "1984")
	})
}
