package readside

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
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
