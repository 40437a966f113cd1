package examples_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

var errBalanceTooLow = errors.New("the balance is too low")

// Change is the data of an event of an account.
type Change struct{ Amount int }

// The code of reference/subscriptions.md.

func _(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func _(ctx context.Context, client *eventstore.Client) error {
	sub, err := subscription.Open(ctx, client, subscription.Config{Stream: "account-7", From: eventstore.End})
	if err != nil {
		return err
	}
	defer sub.Close()
	for e, err := range sub.Events(ctx) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func _(ctx context.Context, client *eventstore.Client, ended chan error) error {
	fan, err := listener.NewFanout(client, listener.FanoutConfig{Stream: "$ce-account"})
	if err != nil {
		return err
	}
	consumer := fan.Attach(listener.AttachOptions{Stream: "account-7", OnOverflow: listener.OverflowDropOldest})
	defer consumer.Close()
	go func() { ended <- fan.Run(ctx) }()
	for {
		e, err := consumer.Recv(ctx)
		var gap *listener.GapError
		switch {
		case errors.As(err, &gap):
			fmt.Println(gap.Dropped, "events were dropped")
		case err != nil:
			return err
		default:
			fmt.Println(e.Event.Number, e.Event.Type)
		}
	}
}

func withdraw(ctx context.Context, client *eventstore.Client, account string, amount int) error {
	for {
		balance, version := 0, eventstore.NoStream
		for e, err := range client.ReadStream(ctx, account, eventstore.Start) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				break
			}
			if err != nil {
				return err
			}
			var change Change
			if err := e.Event.Decode(&change); err != nil {
				return err
			}
			balance, version = balance+change.Amount, e.Version()
		}
		if balance < amount {
			return errBalanceTooLow
		}
		withdrawn := eventstore.JSONEvent("withdrawn", Change{Amount: -amount})
		_, err := client.AppendOne(ctx, account, version, withdrawn)
		switch {
		case err == nil:
			return nil
		case eventstore.MaybeApplied(err):
			return err // the withdrawal may be stored, so read the account before the next attempt
		case !errors.Is(err, eventstore.ErrWrongExpectedVersion):
			return err
		}
	}
}

func _(ctx context.Context, client *eventstore.Client, events []eventstore.EventData) error {
	first := client.AppendAsync(ctx, "account-7", eventstore.Any, events)
	second := client.AppendAsync(ctx, "account-8", eventstore.Any, events)
	for _, pending := range []*eventstore.PendingWrite{first, second} {
		if _, err := pending.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

func _(ctx context.Context, client *eventstore.Client) error {
	m, err := client.Metadata(ctx, "account-7")
	if err != nil {
		return err
	}
	m.MaxAge = 30 * 24 * time.Hour
	_, err = client.SetMetadata(ctx, "account-7", m.Version, m)
	return err
}

// Ten programs withdraw 1 at the same time from a balance of 7. Seven succeed.
func TestWithdrawDecidesAgainAfterAWrongExpectedVersion(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	account := "account-" + uuid.NewString() // the server may be a real one
	require.ErrorIs(t, withdraw(t.Context(), client, account, 1), errBalanceTooLow)
	_, err := client.AppendOne(t.Context(), account, eventstore.NoStream, eventstore.JSONEvent("deposited", Change{Amount: 7}))
	require.NoError(t, err)
	var all sync.WaitGroup
	results := make(chan error, 10)
	for range cap(results) {
		all.Go(func() { results <- withdraw(t.Context(), client, account, 1) })
	}
	all.Wait()
	close(results)
	refused := 0
	for err := range results {
		if errors.Is(err, errBalanceTooLow) {
			refused++
			continue
		}
		require.NoError(t, err)
	}
	require.Equal(t, 3, refused)
}
