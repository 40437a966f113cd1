package redissnapshots_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/redissnapshots"
)

// stub is a client whose requests call a function and fail. Like the real one, it does not return when the context ends.
type stub struct {
	redis.UniversalClient
	call func()
}

func (s stub) LIndex(context.Context, string, int64) *redis.StringCmd {
	s.call()
	return redis.NewStringResult("", net.ErrClosed)
}

func (s stub) TxPipelined(context.Context, func(redis.Pipeliner) error) ([]redis.Cmder, error) {
	s.call()
	return nil, net.ErrClosed
}

func TestCallsReturnWhenTheirContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := redissnapshots.New(stub{call: func() { <-t.Context().Done() }}, "")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, storage.Store(ctx, "a", eventsrc.Snapshot{}, 1), context.DeadlineExceeded)
		var all error
		for _, err := range storage.Snapshots(ctx, "a") {
			all = errors.Join(all, err)
		}
		require.ErrorIs(t, all, context.DeadlineExceeded)
	})
}

func TestAPanicOfTheClientReachesTheCaller(t *testing.T) {
	storage := redissnapshots.New(stub{call: func() { panic("a mistake") }}, "")
	require.PanicsWithValue(t, "a mistake", func() { _ = storage.Store(t.Context(), "a", eventsrc.Snapshot{}, 1) })
}
