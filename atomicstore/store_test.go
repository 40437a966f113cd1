package atomicstore_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type past = []typed.Event[LotEvent]

var errRejected = errors.New("rejected")

func accept(context.Context, past) error { return nil }
func reject(context.Context, past) error { return errRejected }

// open returns a store for lots with a timeout of a second.
func open(t *testing.T, srv *eventstoretest.Server, change ...func(*atomicstore.Config[LotEvent])) *atomicstore.Store[LotEvent] {
	t.Helper()
	cfg := atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents, Timeout: time.Second}
	for _, f := range change {
		f(&cfg)
	}
	s, err := atomicstore.New(srv.Client(t), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// bids returns the values of events.
func bids(events past) []int64 {
	cents := []int64{}
	for _, e := range events {
		cents = append(cents, e.Value.(BidPlaced).Cents)
	}
	return cents
}

func requireBids(t *testing.T, s *atomicstore.Store[LotEvent], scope string, want ...int64) {
	t.Helper()
	events, err := s.Events(t.Context(), scope)
	require.NoError(t, err)
	require.Equal(t, append([]int64{}, want...), bids(events))
}

func place(t *testing.T, s *atomicstore.Store[LotEvent], scope string, cents ...int64) {
	t.Helper()
	for _, c := range cents {
		_, err := s.StoreIfValid(t.Context(), scope, BidPlaced{c}, accept)
		require.NoError(t, err)
	}
}

// inBubble runs a test with a server in memory and virtual time.
func inBubble(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, eventstoretest.Run(t, eventstoretest.InMemory())) })
}

func TestAnAcceptedEventIsStoredAtTheEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		requireBids(t, s, "1")
		var results []atomicstore.Result[LotEvent]
		for i := range int64(7) {
			var seen past
			result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{i}, func(_ context.Context, past past) error {
				seen = past // what a validation finds out goes to its caller in a variable
				return nil
			})
			require.NoError(t, err)
			require.Len(t, seen, int(i))
			require.Len(t, result.Events, int(i)+1)
			require.Equal(t, result.Events[i:], result.Stored)
			require.Equal(t, BidPlaced{i}, result.Events[i].Value)
			require.Equal(t, i, result.Events[i].Event.Number)
			require.Equal(t, "lot-1", result.Events[i].Event.Stream)
			results = append(results, result)
		}
		for _, r := range results {
			_ = append(r.Events, typed.Event[LotEvent]{}) // the lists belong to the caller
		}
		requireBids(t, s, "1", 0, 1, 2, 3, 4, 5, 6)
		requireBids(t, open(t, srv), "1", 0, 1, 2, 3, 4, 5, 6)
	})
}

func TestARejectedEventIsNotStored(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 5)
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{6}, reject)
		require.Equal(t, errRejected, err)
		_, err = s.StoreIfValid(t.Context(), "unknown", BidPlaced{6}, reject)
		require.Equal(t, errRejected, err)
		requireBids(t, s, "1", 5)
		requireBids(t, s, "unknown")
	})
}

func TestSeveralEventsAreStoredTogetherOrNotAtAll(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 5)
		result, err := s.StoreAllIfValid(t.Context(), "1", []LotEvent{BidPlaced{6}, BidPlaced{7}}, accept)
		require.NoError(t, err)
		require.Equal(t, []int64{5, 6, 7}, bids(result.Events))
		require.Equal(t, []int64{6, 7}, bids(result.Stored))
		_, err = s.StoreAllIfValid(t.Context(), "1", []LotEvent{BidPlaced{8}, BidPlaced{9}}, reject)
		require.Equal(t, errRejected, err)
		requireBids(t, open(t, srv), "1", 5, 6, 7)
	})
}

// Another store has appended events since the last request. The decision is made again with them.
func TestDecisionsAreMadeAgainAfterOtherEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s, other := open(t, srv), open(t, srv)
		place(t, s, "1", 1)
		place(t, other, "1", 2)
		var seen []int
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{3}, func(_ context.Context, past past) error {
			seen = append(seen, len(past))
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, []int{1, 2}, seen)

		place(t, other, "1", 4)
		seen = nil
		_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{5}, func(_ context.Context, past past) error {
			if seen = append(seen, len(past)); len(past) == 3 {
				return errRejected // right for what this store knows, and wrong for what is stored
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, []int{3, 4}, seen)
		requireBids(t, s, "1", 1, 2, 3, 4, 5)
	})
}

// After a conflict only the last known event and the new ones are read.
func TestOnlyNewEventsAreRead(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s, other := open(t, srv), open(t, srv)
		place(t, s, "1", 1, 2, 3)
		place(t, other, "1", 4)
		reads := countReads(t, srv)
		place(t, s, "1", 5)
		require.Equal(t, []int64{2}, reads())
	})
}

// A store does not notice that a stream was deleted until it reads the stream again, for example after a rejection.
func TestADeletedScopeIsEmpty(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 1, 2)
		_, err := srv.Client(t).Delete(t.Context(), "lot-1", eventstore.Any)
		require.NoError(t, err)
		result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{3}, func(_ context.Context, past past) error {
			if len(past) > 0 {
				return errRejected
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, []int64{3}, bids(result.Events))
		require.EqualValues(t, 2, result.Stored[0].Event.Number)
		requireBids(t, s, "1", 3)
		requireBids(t, open(t, srv), "1", 3)
	})
}

func TestATruncatedScope(t *testing.T) {
	for _, left := range [][]int64{{2, 3}, nil} {
		inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
			place(t, open(t, srv), "1", 1, 2, 3)
			require.NoError(t, srv.Client(t).TruncateBefore(t.Context(), "lot-1", int64(3-len(left))))
			_, err := open(t, srv).StoreIfValid(t.Context(), "1", BidPlaced{4}, accept)
			require.ErrorIs(t, err, atomicstore.ErrTruncated)
			_, err = open(t, srv).Events(t.Context(), "1")
			require.ErrorIs(t, err, atomicstore.ErrTruncated)

			s := open(t, srv, func(cfg *atomicstore.Config[LotEvent]) { cfg.AllowTruncated = true })
			place(t, s, "1", 4)
			requireBids(t, s, "1", append(left, 4)...)
		})
	}
}

func TestTruncationThatAReadFindsStopsRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 1, 2, 3)
		require.NoError(t, srv.Client(t).TruncateBefore(t.Context(), "lot-1", 3))
		_, err := s.Events(t.Context(), "1")
		require.ErrorIs(t, err, atomicstore.ErrTruncated)
		_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{4}, accept)
		require.ErrorIs(t, err, atomicstore.ErrTruncated)
	})
}

func TestScopesAreSeparate(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(ctx context.Context, _ past) error {
			_, err := s.StoreIfValid(ctx, "2", BidPlaced{2}, accept) // while the scope 1 is busy
			return err
		})
		require.NoError(t, err)
		requireBids(t, s, "1", 1)
		requireBids(t, s, "2", 2)
	})
}

// The request would wait for itself.
func TestAValidationCannotStoreInItsScope(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		began := time.Now()
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(ctx context.Context, _ past) error {
			_, err := s.StoreIfValid(ctx, "1", BidPlaced{2}, accept)
			return err
		})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.Zero(t, time.Since(began))
		place(t, s, "1", 3)
		requireBids(t, s, "1", 3)
	})
}

func TestTheScopeOfAnEvent(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv, func(cfg *atomicstore.Config[LotEvent]) {
			cfg.Scope = func(e LotEvent) string { return fmt.Sprint(e.(BidPlaced).Cents % 10) }
		})
		place(t, s, "", 11, 21, 12)
		place(t, s, "1", 31)
		requireBids(t, s, "1", 11, 21, 31)
		requireBids(t, s, "2", 12)
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{42}, accept)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, `belongs to scope "2", not to "1"`)
		_, err = s.StoreAllIfValid(t.Context(), "", []LotEvent{BidPlaced{41}, BidPlaced{42}}, accept)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		requireBids(t, s, "1", 11, 21, 31)
		requireBids(t, s, "2", 12)
	})
}

func TestMetadataOfStoredEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 1)
		events, err := s.Events(t.Context(), "1")
		require.NoError(t, err)
		result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{2}, accept,
			atomicstore.With("user", "ann"), atomicstore.CausedBy(events[0].ResolvedEvent))
		require.NoError(t, err)
		for key, want := range map[string]string{"user": "ann", typed.KeyCausation: events[0].Event.ID.String()} {
			var value string
			found, err := typed.Metadata(result.Stored[0].ResolvedEvent, key, &value)
			require.NoError(t, err)
			require.True(t, found)
			require.Equal(t, want, value)
		}
	})
}
