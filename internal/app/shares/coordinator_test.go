package shares_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/shares"
)

const stopLimit = 5 * time.Second

// runBeside runs a worker that only ends with its context, and work as another one. It appends to order what has ended.
func runBeside(ctx context.Context, c *shares.Coordinator[string, int], order *[]string, work func(context.Context)) error {
	untilEnd := func(name string) func(context.Context) {
		return func(ctx context.Context) {
			<-ctx.Done()
			*order = append(*order, name)
		}
	}
	hangs := func(ctx context.Context) { <-ctx.Done() }
	step := func(ctx context.Context) (time.Duration, <-chan struct{}, error) {
		c.Assign(context.WithoutCancel(ctx), "slow", 1, func() shares.Work { return shares.Work{Run: untilEnd("worker"), Finish: hangs, Limit: time.Hour} })
		c.Assign(ctx, "other", 1, func() shares.Work { return shares.Work{Run: work, Finish: hangs} })
		return time.Second, nil, nil
	}
	return c.Run(ctx, step, stopLimit, untilEnd("helper"))
}

func TestHelpersOutlastTheWorkersOfARunThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := shares.NewCoordinator[string, int]()
		for _, failure := range []error{errors.New("first run"), errors.New("second run")} {
			var order []string
			startedAt := time.Now()
			err := runBeside(t.Context(), c, &order, func(context.Context) {
				c.Fail(failure)
				c.Fail(errors.New("later"))
			})
			require.Equal(t, failure, err)
			require.Equal(t, []string{"worker", "helper"}, order)
			require.Equal(t, stopLimit, time.Since(startedAt))
		}
	})
}

func TestAPanicOfAWorkerContinuesInTheCallerOfRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var order []string
		require.PanicsWithValue(t, "broken", func() {
			_ = runBeside(t.Context(), shares.NewCoordinator[string, int](), &order, func(context.Context) { panic("broken") })
		})
		require.Equal(t, []string{"worker", "helper"}, order)
	})
}
