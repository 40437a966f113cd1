package examples_test

import (
	"context"
	"regexp"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

func TestTheWorkerOfTheREADMEAcksAndNacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		_, err := client.AppendOne(ctx, "orders", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
		require.NoError(t, err)
		check := func(err error) { require.NoError(t, err) }
		var calls atomic.Int32
		bill := func(context.Context, eventstore.ResolvedEvent) error {
			call := calls.Add(1)
			if call == 1 {
				return errInvalidOrder
			}
			return nil
		}

		cfg := persistent.Config{Stream: "orders", Group: "billing"}
		sub, err := persistent.CreateAndJoin(ctx, client, cfg, persistent.DefaultSettings())
		check(err)
		defer sub.Close()
		check(sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error {
			return bill(ctx, m.ResolvedEvent) // nil acks. An error nacks: the event is retried, and in the end parked
		}))

		require.EqualValues(t, 2, calls.Load())
	})
}

func TestTheConnectionStringsOfTheREADME(t *testing.T) {
	var schemes []string
	for _, found := range regexp.MustCompile("`(\\w+://user[^`]+)`").FindAllStringSubmatch(page(t, "../README.md"), -1) {
		target, err := eventstore.ParseTarget(found[1])
		require.NoError(t, err)
		schemes = append(schemes, target.Scheme)
	}
	require.Equal(t, []string{"tcp", "gossip", "kurrentdb", "kurrentdb+discover"}, schemes)
}
