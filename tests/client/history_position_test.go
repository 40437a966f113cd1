package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/messages"
)

// refusedPosition is a server that refuses the position of an event, until accept is called.
type refusedPosition struct {
	server      *eventstoretest.Server
	log         history.Stream
	fingerprint history.Fingerprint
	reads       atomic.Int64
	accept      func()
}

func refusePosition(t *testing.T, result messages.ReadAllResult) *refusedPosition {
	r := &refusedPosition{server: eventstoretest.Run(t, eventstoretest.InMemory())}
	c := r.server.Client(t)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(2))
	require.NoError(t, err)
	e, err := c.LastEvent(t.Context(), eventstore.AllStreams)
	require.NoError(t, err)
	_, err = c.Append(t.Context(), "later", eventstore.Any, numbered(1))
	require.NoError(t, err)
	r.log, r.fingerprint = history.Stream{Client: c, Name: eventstore.AllStreams}, history.After(&e).Fingerprint
	r.accept = r.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		var m messages.AllRead
		if f.Command != messages.ReadAllEventsForward || m.Decode(f.Body) != nil || m.Commit != e.Position.Commit {
			return eventstoretest.Pass
		}
		r.reads.Add(1)
		return refusedPage(messages.ReadAllEventsForwardCompleted, result, "invalid position")
	})
	return r
}

// expect checks the position eight times at once.
func (r *refusedPosition) expect(t *testing.T, want history.CheckResult) {
	t.Helper()
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			got, err := r.log.Check(t.Context(), r.fingerprint)
			assert.Equal(t, want, got, "error: %v", err)
		})
	}
	group.Wait()
}

func TestChecksOfAnInvalidPositionShareFiveReadsForAMinute(t *testing.T) {
	for name, result := range map[string]messages.ReadAllResult{"up to 23.10": messages.ReadAllError, "from 24.2": 5} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := refusePosition(t, result)
				r.expect(t, history.Changed)
				time.Sleep(59 * time.Second)
				r.expect(t, history.Changed)
				require.EqualValues(t, 5, r.reads.Load())
				r.accept()
				time.Sleep(time.Second)
				r.expect(t, history.Same)
			})
		})
	}
}

func TestChecksThatEndEarlyShareTheirRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := refusePosition(t, messages.ReadAllError)
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 160*time.Millisecond)
			_, err := r.log.Check(ctx, r.fingerprint)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		r.expect(t, history.Changed)
		require.EqualValues(t, 5, r.reads.Load())
	})
}

func TestManyChecksDoNotTakeAShortFailureForARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := refusePosition(t, messages.ReadAllError)
		time.AfterFunc(500*time.Millisecond, r.accept)
		r.expect(t, history.Same)
		require.EqualValues(t, 4, r.reads.Load())
	})
}

func TestAnInvalidPositionIsCheckedAgainOnANewConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := refusePosition(t, messages.ReadAllError)
		r.expect(t, history.Changed)
		r.accept()
		r.server.Cut()
		synctest.Wait()
		r.expect(t, history.Same)
	})
}
