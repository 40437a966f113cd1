package examples_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

// The code of reference/persistent.md on settings, shutdown, filters and monitoring.

func joinBillingWithRetries(ctx context.Context, client *eventstore.Client) (*persistent.Subscription, error) {
	settings := persistent.DefaultSettings()
	settings.MaxRetries = 20                  // default: 10
	settings.MessageTimeout = 2 * time.Minute // default: 30 s
	cfg := persistent.Config{Stream: "orders", Group: "billing"}
	return persistent.CreateAndJoin(ctx, client, cfg, settings)
}

func updateBillingGroup(ctx context.Context, client *eventstore.Client) error {
	settings := persistent.DefaultSettings()
	settings.MaxRetries = 20
	settings.MessageTimeout = 2 * time.Minute
	settings.From = eventstore.End // for Update, this keeps the group's start and skips nothing
	return persistent.Update(ctx, client, "orders", "billing", settings)
}

func createBillingGroup(ctx context.Context, client *eventstore.Client) error {
	err := persistent.Create(ctx, client, "orders", "billing", persistent.DefaultSettings())
	if errors.Is(err, persistent.ErrGroupExists) {
		return nil
	}
	return err
}

func joinBillingGroup(ctx context.Context, client *eventstore.Client) (*persistent.Subscription, error) {
	cfg := persistent.Config{Stream: "orders", Group: "billing", MaxRetries: 10, MessageTimeout: 30 * time.Second}
	return persistent.Join(ctx, client, cfg)
}

func billUntilSignal(ctx context.Context, sub *persistent.Subscription, bill biller) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	defer stop()
	err := sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second) // lets this call finish after the signal
		defer cancel()
		return bill(ctx, m.ResolvedEvent)
	})
	return errors.Join(err, sub.Close())
}

func billWithoutRun(ctx context.Context, sub *persistent.Subscription, bill biller) error {
	for {
		m, err := sub.Recv(ctx)
		if err != nil {
			return err
		}
		if failure := bill(ctx, m.ResolvedEvent); failure != nil {
			err = m.RetryAfter(ctx, 5*time.Second, failure.Error())
		} else {
			err = m.Ack(ctx)
		}
		if err != nil && !errors.Is(err, persistent.ErrStale) {
			return err
		}
	}
}

func billingWithRefunds() persistent.Config {
	cfg := billingOnAll()
	cfg.Where = eventstore.Category("order").Or("refund")
	cfg.PreviousWhere = eventstore.Category("order")
	return cfg
}

func logBillingNotices(cfg persistent.Config, logger *slog.Logger) persistent.Config {
	cfg.OnNotice = func(n persistent.Notice) {
		logger.Info("the billing worker has a notice", slog.String("kind", n.Kind.String()), slog.Any("err", n.Err))
	}
	return cfg
}

func TestAGroupRetriesAsOftenAsItsSettingsSay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		placeOrders(t, client, 1)
		sub, err := joinBillingWithRetries(t.Context(), client)
		require.NoError(t, err)
		defer sub.Close()

		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		attempts := 0
		require.NoError(t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error {
			attempts++
			return errors.New("the bank does not answer")
		}))
		require.Equal(t, 21, attempts)

		_, err = client.LastEvent(t.Context(), "$persistentsubscription-orders::billing-parked")
		require.NoError(t, err)
	})
}

func TestAnUpdateOfAGroupKeepsItsBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		require.NoError(t, createBillingGroup(t.Context(), client))
		placeOrders(t, client, 3)
		_, err := joinBillingWithRetries(t.Context(), client)
		require.ErrorIs(t, err, persistent.ErrSettingsDiffer)

		require.NoError(t, updateBillingGroup(t.Context(), client))
		sub, err := joinBillingWithRetries(t.Context(), client)
		require.NoError(t, err)
		defer sub.Close()
		m, err := sub.Recv(t.Context())
		require.NoError(t, err)
		require.Zero(t, m.Event.Number)
	})
}

func TestAWorkerFinishesItsMessageAtShutdown(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	placeOrders(t, client, 1)
	require.NoError(t, createBillingGroup(t.Context(), client))
	sub, err := joinBillingGroup(t.Context(), client)
	require.NoError(t, err)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, billUntilSignal(ctx, sub, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
		stop()
		return ctx.Err()
	}))
	require.EqualValues(t, 1, sub.Stats().Acked)
}

func TestAWorkerAnswersItsMessagesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		placeOrders(t, client, 1)
		require.NoError(t, createBillingGroup(t.Context(), client))
		require.NoError(t, createBillingGroup(t.Context(), client), "the next deployment")
		sub, err := joinBillingGroup(t.Context(), client)
		require.NoError(t, err)
		defer sub.Close()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		attempts := 0
		err = billWithoutRun(ctx, sub, func(context.Context, eventstore.ResolvedEvent) error {
			attempts++
			if attempts == 1 {
				return errors.New("the bank does not answer")
			}
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 2, attempts)
	})
}

func TestAWorkerWithAWiderFilterNeedsPreviousWhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client, err := eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(srv.Dial))
		require.NoError(t, err)
		defer client.Close()
		join := func(cfg persistent.Config) error {
			sub, err := persistent.CreateAndJoin(t.Context(), client, cfg, persistent.DefaultSettings())
			if err != nil {
				return err
			}
			return sub.Close()
		}
		require.NoError(t, join(billingOnAll()))

		unannounced := billingWithRefunds()
		unannounced.PreviousWhere = eventstore.Filter{}
		require.ErrorIs(t, join(unannounced), eventstore.ErrArgument)
		require.NoError(t, join(billingWithRefunds()))
	})
}

func TestAWorkerLogsItsNotices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		placeOrders(t, client, 1)
		var logged strings.Builder
		cfg := logBillingNotices(persistent.Config{Stream: "orders", Group: "billing"}, slog.New(slog.NewTextHandler(&logged, nil)))
		sub, err := persistent.CreateAndJoin(t.Context(), client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		require.Contains(t, logged.String(), "kind=Joined")
	})
}
