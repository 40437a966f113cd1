package groups

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// logWorld has a log and one consumer of a group on $all. The filter picks the events with a type.
type logWorld struct {
	log        []*store.Record
	checkpoint store.Position
	unacked    []*store.Record
	*Group
}

func (w *logWorld) Checkpoint(_ int64, at store.Position) { w.checkpoint = at }
func (w *logWorld) Deliver(e *Event, _ int)               { w.unacked = append(w.unacked, e.Record) }
func (w *logWorld) Drop()                                 {}

func (w *logWorld) restart() {
	s := settings()
	s.Log, s.Buffer, s.ReadBatch, s.CheckpointMax = &LogSettings{}, 4, 2, 1
	w.unacked, w.Group = nil, NewOnLog(s, w.checkpoint, w, func() time.Time { return time.Unix(1e9, 0) })
	w.Connect(&Consumer{Window: 3, Receiver: w})
}

// page reads a page of two events if the group wants one.
func (w *logWorld) page() {
	if _, ok := w.Wants(); !ok {
		return
	}
	next := w.LogFrom()
	rest := slices.DeleteFunc(slices.Clone(w.log), func(r *store.Record) bool { return r.Position().Before(next) })
	for _, r := range rest[:min(len(rest), 2)] {
		w.Examined(Event{Record: r}, r.Type != "")
		next = r.Position().Next()
	}
	w.EndLogPage(next, len(rest) <= 2)
}

func TestTheCheckpointOfAGroupOnAllPassesOnlyFinishedEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w, acked := &logWorld{checkpoint: NoPosition}, map[*store.Record]bool{}
		w.restart()
		ack := func(i int) {
			r := w.unacked[i]
			acked[r], w.unacked = true, slices.Delete(w.unacked, i, i+1)
			w.Ack(ID{}, []uuid.UUID{r.ID})
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) {
				n := int64(len(w.log)) // three events share a commit position, as in a transaction
				w.log = append(w.log, &store.Record{ID: idOf(n), Commit: n/3*3 + 3, Prepare: n, Type: rapid.SampledFrom([]string{"", "t"}).Draw(t, "type")})
				w.Grown()
			},
			"ack": func(t *rapid.T) {
				if len(w.unacked) > 0 {
					ack(rapid.IntRange(0, len(w.unacked)-1).Draw(t, "message"))
				}
			},
			"page":    func(*rapid.T) { w.page() },
			"written": func(*rapid.T) { w.CheckpointWritten() },
			"restart": func(*rapid.T) { w.restart() },
			"": func(t *rapid.T) {
				for _, r := range w.log {
					require.True(t, r.Type == "" || acked[r] || w.checkpoint.Before(r.Position()))
				}
			},
		})
		for range 2 * len(w.log) {
			if w.page(); len(w.unacked) > 0 {
				ack(0)
			}
		}
		if len(w.log) > 0 {
			w.CheckpointWritten()
			w.Tick()
			require.Equal(t, w.log[len(w.log)-1].Position(), w.checkpoint)
		}
	})
}

func TestADeletedGroupWritesNoCheckpoint(t *testing.T) {
	w := newWorld(1, func(s *Settings) { s.CheckpointMax = 1 })
	w.Take(1, 1)
	w.Nak(ID{}, []uuid.UUID{idOf(0)}, Park, "")
	w.Close()
	w.written()
	require.Empty(t, w.checkpoints)
}

func TestAGRPCConsumerHasTheNewestRules(t *testing.T) {
	w := newWorld(1, nil)
	for want := range 4 {
		c := &got{Consumer: Consumer{Window: 1, GRPC: true}}
		c.Receiver = c
		w.Connect(&c.Consumer)
		require.Equal(t, []int{want}, c.retries)
		w.Unsubscribe(&c.Consumer)
	}
}

func (w *logWorld) Park(*Message)  { panic("nothing is parked here") }
func (w *logWorld) Replayed(int64) { panic("nothing is replayed here") }
