package storetest

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

var effects = Effects[values]{
	Put: func(_ context.Context, tx values, key, value string) error {
		tx[key] = value
		return nil
	},
	Get: func(_ context.Context, tx values, key string) (string, error) { return tx[key], nil },
}

func TestBrokenStoresFail(t *testing.T) {
	for _, c := range []struct {
		fault       fault
		check, rule string
	}{
		{renewWaits, "a transaction that outlasts its lease", "without waiting for the transaction"},
		{renewWaits, "slow handlers", "Renew must return nil within a fifth of ttl"},
		{renewDoesNothing, "renewal and expiry", "Renew and Save each extend the lease"},
		{commitKeepsExpiry, "a transaction that outlasts its lease", "The commit extends it"},
		{noFence, "renewal and expiry", "return ErrFenced"},
		{noFence, "a transaction that outlasts its lease", "its InTx changes nothing"},
		{removeResetsToken, "release", "a token that was never used before"},
		{neverReclaims, "reclaiming", "MayReclaimLease"},
		{alwaysReclaims, "release", "even by the same owner"},
		{cachedLoad, "load and save with a lease", "must not use a cache"},
		{noIDs, "checkpoint IDs", "ReportCheckpointID"},
		{idAlwaysWritten, "checkpoint IDs in transactions", "unless do left the checkpoint unchanged"},
		{errorReplaced, "transactions", "InTx wraps that error"},
		{noRollback, "transactions with a lease", "InTx rolls back"},
		{readsBeforeLock, "concurrent transactions", "InTx locks the checkpoint"},
		{txDropsSuffix, "suffixes in transactions", "keeps all of MarshalText"},
		{txDropsSuffix, "suffixes in transactions with a lease", "keeps all of MarshalText"},
		{contextHidden, "load and save", "matches the error of the context"},
		{contextIgnored, "waiting for a transaction", "return when their context ends"},
	} {
		t.Run(string(c.fault), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore(t, c.fault)
				checks := effects.checks(s)
				i := slices.IndexFunc(checks, func(other check) bool { return other.name == c.check })
				require.ErrorContains(t, newSuite(t, s, s).verify(t.Context(), checks[i]), c.rule)
			})
		})
	}
}

// Such a store works for every listener without held events or partitions.
func TestAStoreNeedNotKeepSuffixes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t, noSuffixes)
		for _, c := range effects.checks(s) {
			require.NoError(t, newSuite(t, s, s).verify(t.Context(), c), c.name)
		}
	})
}

// Package sqlstore does that if the transaction has the only connection of the pool.
func TestAcquireMayGiveUpDuringATransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t, none)
		s.givesUp = true
		require.NoError(t, newSuite(t, s, s).verify(t.Context(), check{run: effects.outlast}))
	})
}

// The second store is too slow for the shortest lease.
func TestCorrectStoresPass(t *testing.T) {
	for _, latency := range []time.Duration{0, 50 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newStore(t, none)
			s.latency = latency
			suite := newSuite(t, s, s)
			for _, c := range effects.checks(s) {
				require.NoError(t, suite.verify(t.Context(), c), "%s, with a latency of %v", c.name, latency)
			}
		})
	}
}
