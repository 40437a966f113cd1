package atomicstore_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// slowly returns a validation that accepts after a time, and ignores its context.
func slowly(d time.Duration) func(context.Context, past) error {
	return func(context.Context, past) error {
		time.Sleep(d)
		return nil
	}
}

// background starts requests one after the other, each when the previous one waits or works. wait returns their errors.
type background struct {
	group sync.WaitGroup
	errs  []error
}

func (b *background) start(request func() error) {
	i := len(b.errs)
	b.errs = append(b.errs, nil)
	done := make(chan struct{})
	b.group.Go(func() {
		defer close(done)
		err := request()
		b.errs[i] = err
	})
	synctest.Wait()
}

func (b *background) wait() []error {
	b.group.Wait()
	return b.errs
}

func TestRequestsAreHandledInTheirOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		var all background
		want := []int64{}
		for i := range int64(20) {
			all.start(func() error {
				_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{i}, slowly(100*time.Millisecond))
				return err
			})
			want = append(want, i)
		}
		began := time.Now()
		for _, err := range all.wait() {
			require.NoError(t, err)
		}
		require.Equal(t, 2*time.Second, time.Since(began))
		requireBids(t, s, "1", want...)
	})
}

func TestReadsDoNotWait(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 1)
		var all background
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{2}, slowly(time.Millisecond))
			return err
		})
		began := time.Now()
		requireBids(t, s, "1", 1)
		place(t, open(t, srv), "1", 3) // by another process
		requireBids(t, s, "1", 1, 3)
		require.Zero(t, time.Since(began))
		require.NoError(t, all.wait()[0])
		requireBids(t, s, "1", 1, 3, 2)
	})
}

// The function accepts after the deadline. It ignores its context, so that its caller waits, but nobody else does.
func TestALateAnswerDoesNotCount(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		began := time.Now()
		var all background
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, slowly(time.Hour))
			return err
		})
		place(t, s, "1", 1) // an equal event
		require.Equal(t, time.Second, time.Since(began))
		require.ErrorIs(t, all.wait()[0], atomicstore.ErrValidationTimeout)
		require.EqualError(t, all.wait()[0], `store in "lot-1": validation timeout: no answer within 1s`)
		require.False(t, eventstore.MaybeApplied(all.wait()[0]))
		requireBids(t, s, "1", 1)
	})
}

// Reads and further requests do not give a validation more time.
func TestOtherRequestsDoNotMoveTheDeadline(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		began := time.Now()
		var all background
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(ctx context.Context, _ past) error {
				<-ctx.Done()
				return ctx.Err()
			})
			require.Equal(t, time.Second, time.Since(began))
			return err
		})
		for range 9 {
			time.Sleep(100 * time.Millisecond)
			requireBids(t, s, "1")
			all.start(func() error {
				_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{2}, reject)
				return err
			})
		}
		errs := all.wait()
		require.ErrorIs(t, errs[0], atomicstore.ErrValidationTimeout)
		for _, err := range errs[1:] {
			require.Equal(t, errRejected, err)
		}
	})
}

func TestAFullQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv, func(cfg *atomicstore.Config[LotEvent]) { cfg.Queue = 3 })
		var all background
		for range 4 {
			all.start(func() error {
				_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, slowly(time.Millisecond))
				return err
			})
		}
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{2}, accept)
		require.ErrorIs(t, err, atomicstore.ErrQueueFull)
		require.EqualError(t, err, `store in "lot-1": too many requests for the scope: 3 already waiting: retry later, or raise Config.Queue`)
		require.True(t, eventstore.Retryable(err))
		place(t, s, "2", 2) // another scope has its own queue
		require.Equal(t, []error{nil, nil, nil, nil}, all.wait())
		place(t, s, "1", 3)
	})
}

func TestCancelledRequestsLeaveTheQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv, func(cfg *atomicstore.Config[LotEvent]) { cfg.Queue = 2 })
		var all background
		ctx, cancel := context.WithCancel(t.Context())
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, slowly(time.Millisecond))
			return err
		})
		for range 2 {
			all.start(func() error {
				_, err := s.StoreIfValid(ctx, "1", BidPlaced{2}, accept)
				return err
			})
		}
		cancel()
		synctest.Wait()
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{3}, accept)
			return err
		})
		errs := all.wait()
		require.NoError(t, errs[0])
		require.ErrorIs(t, errs[1], context.Canceled)
		require.ErrorIs(t, errs[2], context.Canceled)
		require.NoError(t, errs[3])
		requireBids(t, s, "1", 1, 3)
	})
}

// The caller gives up while its function decides. The next request continues at once.
func TestCancelledValidation(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		ctx, cancel := context.WithCancel(t.Context())
		var all background
		all.start(func() error {
			_, err := s.StoreIfValid(ctx, "1", BidPlaced{1}, slowly(time.Hour))
			return err
		})
		began := time.Now()
		cancel()
		place(t, s, "1", 2)
		require.Zero(t, time.Since(began))
		require.ErrorIs(t, all.wait()[0], context.Canceled)
		requireBids(t, s, "1", 2)
	})
}

// A panic, or the end of the goroutine, does not block the scope.
func TestAPanicInAValidation(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		require.PanicsWithValue(t, "broken", func() {
			_, _ = s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(context.Context, past) error { panic("broken") })
		})
		var all background
		all.start(func() error {
			_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(context.Context, past) error { runtime.Goexit(); return nil })
			return err
		})
		place(t, s, "1", 2)
		requireBids(t, s, "1", 2)
	})
}
