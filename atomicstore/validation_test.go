package atomicstore_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestTheContextOfAValidationIsTheSameHoweverLateItIsUsed(t *testing.T) {
	type key struct{}

	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		requireBids(t, s, "1")
		began := time.Now()

		_, err := s.StoreIfValid(context.WithValue(t.Context(), key{}, 7), "1", BidPlaced{1}, func(ctx context.Context, _ past) error {
			time.Sleep(time.Minute)
			deadline, _ := ctx.Deadline()
			require.Equal(t, time.Second, deadline.Sub(began))
			require.Equal(t, 7, ctx.Value(key{}))
			require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
			require.ErrorIs(t, context.Cause(ctx), atomicstore.ErrValidationTimeout)
			return nil
		})
		require.ErrorIs(t, err, atomicstore.ErrValidationTimeout)
	})
}

func TestTheContextOfAValidationEndsWithIt(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s, rival := open(t, srv), open(t, srv)
		var contexts []context.Context

		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(ctx context.Context, _ past) error {
			contexts = append(contexts, ctx)
			if len(contexts) == 1 {
				place(t, rival, "1", 2) //nolint:contextcheck // the first context must stay unused
			} else {
				require.ErrorIs(t, contexts[0].Err(), context.Canceled)
			}
			return nil
		})
		require.NoError(t, err)
		require.Len(t, contexts, 2)
	})
}

func TestOthersPassAValidationThatIgnoresItsContext(t *testing.T) {
	for name, c := range map[string]struct {
		limit        time.Duration // of the caller
		followsOther bool          // it joins the round of another request, which then leaves without it
		want         error
	}{
		"timeout":                 {time.Hour, false, atomicstore.ErrValidationTimeout},
		"timeout in a round":      {time.Hour, true, atomicstore.ErrValidationTimeout},
		"caller's end":            {333 * time.Millisecond, false, context.DeadlineExceeded},
		"caller's end in a round": {333 * time.Millisecond, true, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
				s := open(t, srv)
				place(t, s, "1", 1)

				var others, stuck background
				if c.followsOther {
					for range 2 { // the second one begins a round that the waiting request joins
						others.start(func() error {
							_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, slowly(time.Millisecond))
							return err
						})
					}
				}

				began := time.Now()
				stuck.start(func() error {
					ctx, cancel := context.WithTimeout(t.Context(), c.limit)
					defer cancel()
					_, err := s.StoreIfValid(ctx, "1", BidPlaced{2}, func(context.Context, past) error {
						time.Sleep(time.Minute)
						return nil
					})
					return err
				})
				time.Sleep(7 * time.Millisecond)

				place(t, s, "1", 3)
				waited := time.Since(began) - min(c.limit, time.Second)
				require.GreaterOrEqual(t, waited, time.Duration(0))
				require.LessOrEqual(t, waited, 2*time.Millisecond, "the time of the earlier validations")

				require.ErrorIs(t, stuck.wait()[0], c.want)
				for _, err := range others.wait() {
					require.NoError(t, err)
				}
				events, err := s.Events(t.Context(), "1")
				require.NoError(t, err)
				require.NotContains(t, bids(events), int64(2))
			})
		})
	}
}
