package chief_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestTheCircuitBreaker(t *testing.T) {
	answer := func(err error) func(context.Context) error { return func(context.Context) error { return err } }
	hang := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	for name, test := range map[string]struct {
		result func(context.Context) error
		code   codes.Code
		opens  bool
	}{
		"not reachable": {answer(status.Error(codes.Unavailable, "x")), codes.Unavailable, true},
		"no answer":     {hang, codes.DeadlineExceeded, true},
		"refused":       {answer(status.Error(codes.FailedPrecondition, "x")), codes.FailedPrecondition, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				var fail atomic.Pointer[func(context.Context) error]
				h := &handler{command: func(ctx context.Context, r *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
					calls.Add(1)
					if err := (*fail.Load())(ctx); err != nil {
						return nil, err
					}
					return (&handler{}).HandleCommand(ctx, r)
				}}
				const reset = 200 * time.Millisecond
				n := start(t, run(t, eventstoretest.InMemory()).Client(t), chief.Config{Writer: chief.WithBreaker(h.writer(t), chief.BreakerConfig{
					Failures: 3, CallTimeout: reset, Reset: reset,
				})})
				works := answer(nil)
				process := func(result *func(context.Context) error) error {
					fail.Store(result)
					_, err := n.process(t.Context(), name, "1")
					return err
				}
				for range 2 {
					requireStatus(t, process(&test.result), test.code, "")
				}
				require.NoError(t, process(&works), "two failures are not enough")
				for range 3 {
					requireStatus(t, process(&test.result), test.code, "")
				}
				calls.Store(0)
				err := process(&works)
				if !test.opens {
					require.NoError(t, err)
					return
				}
				requireStatus(t, err, codes.Unavailable, "the circuit breaker is open for up to 200ms")
				requireReason(t, err, chief.ReasonNotStored)
				require.Zero(t, calls.Load())
				time.Sleep(reset + time.Millisecond)
				require.NoError(t, process(&works))
			})
		})
	}
}

// A client that gives up early does not stop the commands of others.
func TestTheCircuitBreakerIgnoresClientTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, run(t, eventstoretest.InMemory()).Client(t), chief.Config{Writer: chief.WithBreaker(watched{before: func(ctx context.Context, id string) error {
			if id != "slow" {
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}}, chief.BreakerConfig{Failures: 1})})
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			_, err := n.process(ctx, "slow", "1")
			cancel()
			requireStatus(t, err, codes.DeadlineExceeded, "")
			n.ok("7", "1")
		}
	})
}
