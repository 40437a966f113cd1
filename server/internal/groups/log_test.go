package groups

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// LogSettings as they are stored.
const (
	storedWithoutFilter      = `{"lossy":true}`
	storedWithFilter         = `{"filter":{"byType":true,"regexp":"."},"lossy":true}`
	storedByAnEarlierRelease = `{"filter":{"byType":true,"regexp":"."}}`
)

func TestTheStoredKeysOfPatternsAndStarts(t *testing.T) {
	var l LogSettings
	require.NoError(t, json.Unmarshal([]byte(`{"filter":{"regexp":"^(?!a)","dotNet":true},"lossy":true,"badStart":true}`), &l))
	require.Equal(t, LogSettings{Filter: &Filter{Regexp: "^(?!a)", DotNet: true}, Lossy: true, BadStart: true}, l)
}

// logWorld has a log and one consumer of a group on $all. A filter matches the events with a type.
type logWorld struct {
	log        []*store.Record
	checkpoint store.Position
	unacked    []*store.Record
	stored     string // its LogSettings
	*Group
}

func (w *logWorld) Checkpoint(_ int64, at store.Position) { w.checkpoint = at }
func (w *logWorld) Deliver(e *Event, _ int)               { w.unacked = append(w.unacked, e.Record) }
func (w *logWorld) Drop()                                 {}

func (w *logWorld) restart() {
	s := settings()
	s.Buffer, s.ReadBatch, s.CheckpointMax = 4, 2, 1
	if err := json.Unmarshal([]byte(w.stored), &s.Log); err != nil {
		panic(err)
	}
	w.unacked, w.Group = nil, NewOnLog(s, w.checkpoint, w, func() time.Time { return time.Unix(1e9, 0) })
	w.Connect(&Consumer{Window: 3, Receiver: w})
}

func (w *logWorld) matches(r *store.Record) bool {
	return w.Settings().Log.Filter == nil || r.Type != ""
}

func (w *logWorld) append(types ...string) {
	for _, eventType := range types {
		n := int64(len(w.log)) // three events share a commit position, as in a transaction
		r := &store.Record{ID: idOf(n), Commit: n/3*3 + 3, Prepare: n, Type: eventType}
		w.log = append(w.log, r)
		w.LiveInLog(Event{Record: r}, w.matches(r))
	}
}

// page reads a page of two events if the group wants one.
func (w *logWorld) page() {
	if _, ok := w.Wants(); !ok {
		return
	}
	p := LogPage{Next: w.LogFrom()}
	rest := slices.DeleteFunc(slices.Clone(w.log), func(r *store.Record) bool { return r.Position().Before(p.Next) })
	for _, r := range rest[:min(len(rest), 2)] {
		if w.matches(r) {
			p.Matched = append(p.Matched, Event{Record: r})
		}
		p.First, p.Next, p.Examined = rest[0].Position(), r.Position().Next(), p.Examined+1
	}
	p.End = len(rest) <= 2
	w.PageOfLog(&p)
}

// The rules are those of PersistentSubscription.HandleSkippedEvents and OnCheckpointLoaded in the real server.
func TestAFilteredGroupLosesWhatARealOneDoes(t *testing.T) {
	w := &logWorld{checkpoint: NoPosition, stored: storedWithFilter}
	w.restart()
	w.page()
	w.Disconnect(w.consumers...)
	w.append("waits", "")
	require.Equal(t, w.log[1].Position(), w.checkpoint, "it has passed the match in the buffer")

	w.append("first after the checkpoint", "second")
	w.restart()
	w.page()
	w.page()
	require.Equal(t, w.log[3:], w.unacked)
}

func TestTheCheckpointOfASafeGroupOnAllPassesOnlyFinishedEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stored := rapid.SampledFrom([]string{storedWithoutFilter, storedByAnEarlierRelease}).Draw(t, "settings")
		w, acked := &logWorld{checkpoint: NoPosition, stored: stored}, map[*store.Record]bool{}
		w.restart()
		ack := func(i int) {
			r := w.unacked[i]
			acked[r], w.unacked = true, slices.Delete(w.unacked, i, i+1)
			w.Ack(ID{}, []uuid.UUID{r.ID})
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": func(t *rapid.T) { w.append(rapid.SampledFrom([]string{"", "t"}).Draw(t, "type")) },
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
					require.True(t, !w.matches(r) || acked[r] || w.checkpoint.Before(r.Position()))
				}
			},
		})
		for range 2 * len(w.log) {
			if w.page(); len(w.unacked) > 0 {
				ack(0)
			}
		}
		w.page()
		w.CheckpointWritten()
		w.append("")
		for len(w.unacked) > 0 {
			ack(0)
		}
		w.CheckpointWritten()
		w.Tick()
		require.Equal(t, w.log[len(w.log)-1].Position(), w.checkpoint)
		for _, r := range w.log {
			require.Equal(t, w.matches(r), acked[r])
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
