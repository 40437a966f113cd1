package readside

import (
	"log/slog"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
)

func aliveEvent(name string) eventstore.EventData {
	return eventstore.JSONEvent("process", process{Name: name})
}

func TestAFailedReadForgetsNoProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t)
		r, err := New(c, Config{Service: "bank", Process: "self"})
		require.NoError(t, err)

		events := []eventstore.EventData{aliveEvent("early")}
		for range 700 { // more than the first page
			events = append(events, aliveEvent("late"))
		}
		_, err = c.Append(t.Context(), r.processes.stream, eventstore.Any, events)
		require.NoError(t, err)

		var pages atomic.Int64
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadStreamEventsForward && pages.Add(1) > 1 {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		_, err = r.processes.refresh(briefly(t))
		require.Error(t, err)
		remove()

		_, err = r.processes.refresh(t.Context())
		require.NoError(t, err)
		isAlive, _, _ := r.processes.find("early")
		require.True(t, isAlive)
	})
}

func TestTheLongestLeaseTTLMakesNoProcessLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log locked.Text
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		r, err := New(c, Config{Service: "bank", Process: "self", LeaseTTL: math.MaxInt64})
		require.NoError(t, err)
		_, err = c.AppendOne(t.Context(), r.processes.stream, eventstore.Any, aliveEvent("other"))
		require.NoError(t, err)

		_, err = r.processes.refresh(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Second)
		r.processes.logWaits(t.Context())

		require.NotZero(t, r.processes.currentEpoch())
		require.Contains(t, log.String(), "process=other")
		require.NotContains(t, log.String(), "level=WARN")
	})
}
