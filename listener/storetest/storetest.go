// Package storetest is a conformance test suite for implementations of [listener.Store] and [listener.TxStore]:
//
//	func TestStore(t *testing.T) {
//		storetest.Run(t, func(t *testing.T) listener.Store { return openMyStore(t) })
//	}
//
// Each failure states the rule that the store has broken. The store does not have to be empty, but the tests overwrite
// checkpoints, so do not use a production database. The tests of leases use the real clock. To allow for a slow store
// or a busy machine, one that fails with a short lease is repeated with longer ones, of up to 5 s.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// Run tests a store. Every call of open must return a store with the same underlying data, as if another process had
// opened it. If the store implements [listener.Remover] or [listener.Leaser], Run tests those methods too.
func Run(t *testing.T, open func(t *testing.T) listener.Store) {
	t.Helper()
	newSuite(t, open(t), open(t)).run(t, storeChecks)
}

// RunTx is [Run] for a store with transactions, which it tests too.
func RunTx[T any](t *testing.T, open func(t *testing.T) listener.TxStore[T], effects Effects[T]) {
	t.Helper()
	newSuite(t, open(t), open(t)).run(t, effects.checks)
}

const long = time.Hour // the TTL of leases that must not expire during a check

var errHangs = errors.New("the store has not finished within a minute")

// check is one subtest of the suite.
type check struct {
	name    string
	run     func(*trial)
	isTimed bool // depends on timing, so a correct store can fail it on a slow machine
}

type suite struct {
	store, other     listener.Store     // two stores with the same data, as in two processes
	client, restored *eventstore.Client // clients of two servers with different events, to simulate a restore
}

func newSuite(t *testing.T, store, other listener.Store) *suite {
	t.Helper()
	connect := func() *eventstore.Client { return eventstoretest.Run(t, eventstoretest.InMemory()).Client(t) }
	return &suite{store: store, other: other, client: connect(), restored: connect()}
}

// run runs one check at a time, because some databases allow only one transaction at a time.
func (s *suite) run(t *testing.T, checks func(listener.Store) []check) {
	t.Helper()
	for _, c := range checks(s.store) {
		t.Run(c.name, func(t *testing.T) { require.NoError(t, s.verify(t.Context(), c)) })
	}
}

// verify runs one check, and returns its first failure. If a timed check fails, it is repeated with longer leases.
func (s *suite) verify(ctx context.Context, c check) (err error) {
	for _, ttl := range []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second} {
		err = s.try(ctx, c, ttl)
		if err == nil || !c.isTimed || errors.Is(err, errHangs) {
			break
		}
	}
	return err
}

// trial is one attempt at a subtest. Its assertions work in any goroutine, and the first that fails cancels ctx.
type trial struct {
	*suite
	*require.Assertions
	ctx    context.Context //nolint:containedctx // a trial lasts no longer than this context
	cancel context.CancelCauseFunc
	// name is unique to this test run, which uses it to name both its checkpoint and its event stream.
	name       string
	ttl        time.Duration  // the TTL of the leases that may expire during the check
	ruleText   atomic.Value   // a string with the rule that is being tested
	goroutines sync.WaitGroup // tracks background goroutines, which return when ctx is done
}

// try runs a check once, with leases of the given TTL, and returns its first failure. It gives up after a minute.
func (s *suite) try(ctx context.Context, c check, ttl time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	f := &trial{suite: s, ctx: ctx, cancel: cancel, name: "storetest-" + uuid.NewString(), ttl: ttl}

	// Give the two servers different events at the same position. To a listener that switches from one to the other,
	// it then looks as if a restore from a backup had replaced the event.
	for _, client := range []*eventstore.Client{s.client, s.restored} {
		if _, err := client.AppendOne(ctx, f.name, eventstore.NoStream, eventstore.JSONEvent("written", 1)); err != nil {
			return fmt.Errorf("append the event of the test: %w", err)
		}
	}

	f.Assertions = require.New(f)
	result := make(chan error, 1)
	go func() {
		// A failed assertion calls runtime.Goexit, so run the check in yet another goroutine and wait for it.
		f.together(1, func(int, listener.Store) { c.run(f) })
		err := context.Cause(ctx)
		f.cancel(nil)
		f.goroutines.Wait()
		result <- err
	}()

	select {
	case err := <-result:
		return err
	case <-time.After(time.Minute):
		f.Errorf("%w", errHangs)
		return context.Cause(ctx)
	}
}

// rule states the rule that the following assertions test.
func (f *trial) rule(text string) { f.ruleText.Store(text) }

// Errorf fails the trial with an error that states the current rule. With FailNow, it implements require.TestingT.
func (f *trial) Errorf(format string, args ...any) {
	f.cancel(fmt.Errorf("the store breaks this rule: %s\n%w", f.ruleText.Load(), fmt.Errorf(format, args...)))
}

func (*trial) FailNow() { runtime.Goexit() }

// together runs a function in n goroutines and waits. They alternate between the two instances of the store under test.
func (f *trial) together(n int, work func(i int, s listener.Store)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { work(i, []listener.Store{f.store, f.other}[i%2]) })
	}
	all.Wait()
}

func is[I any](s listener.Store) bool {
	_, ok := s.(I)
	return ok
}
