package lifecycle_test

import (
	"context"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
)

// rateService stands for a remote service.
type rateService struct{ calls int }

func (r *rateService) Get(context.Context, string) (float64, error) {
	r.calls++
	return 1.2, nil
}

func withdrawEuros(ctx context.Context, accounts *view, rates *rateService, euros float64) error {
	rate, err := rates.Get(ctx, "EUR")
	if err != nil {
		return err
	}
	cents := int64(math.Round(euros * rate * 100))
	_, err = accounts.Update(ctx, "7", func(a Account) ([]AccountEvent, error) {
		if a.Cents < cents {
			return nil, errFunds
		}
		return []AccountEvent{Withdrawn{Cents: cents, Rate: rate}}, nil
	})
	return err
}

func TestOutsideDataIsFetchedOnceDespiteAConflict(t *testing.T) {
	ctx := t.Context()
	server := eventstoretest.Run(t)
	one := start(t, server, config{})
	other := start(t, server, config{})
	fund(t, one.accounts)
	_, err := other.accounts.UpdateState(ctx, "7", withdraw(10))
	require.NoError(t, err)

	var rates rateService
	require.NoError(t, withdrawEuros(ctx, one.accounts, &rates, 0.5))
	require.Equal(t, 1, rates.calls)
	account, err := other.accounts.Get(ctx, "7")
	require.NoError(t, err)
	require.EqualValues(t, 30, account.Value.Cents)
}
