package client_test

import (
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// holding replies to a read of a page. The stream has events with these ids, and first is the number of the first one.
func holding(p *scripted.Peer, f messages.Frame, first int64, ids []uuid.UUID) {
	read := messages.StreamRead{Backward: f.Command == messages.ReadStreamEventsBackward}
	if read.Decode(f.Body, nil) != nil {
		return
	}
	last := first + int64(len(ids)) - 1
	var page []byte
	add := func(n int64) {
		record := messages.EventRecord{Stream: read.Stream, Number: n, ID: ids[n-first], Type: "t", CreatedEpoch: time.Now().UnixMilli()}
		page = messages.AppendIndexed(page, 1, record.AppendTo(nil), nil)
	}
	end := messages.StreamPage{Last: last, EndOfStream: true, Next: last + 1}
	switch {
	case len(ids) == 0:
		end = messages.StreamPage{Result: messages.ReadStreamNoStream, Next: -1, Last: -1, EndOfStream: true}
	case read.Backward:
		end.Next = -1
		for n := last; n >= first && n > last-int64(read.Count); n-- {
			add(n)
		}
	case read.From+int64(read.Count) <= first: // like a server, return the number of the first event that can be read
		end.Next, end.EndOfStream = first, false
	default:
		for n := max(first, read.From); n <= last && n < read.From+int64(read.Count); n++ {
			add(n)
		}
	}
	p.SendRequest(f.ID, messages.Raw(f.Command+1, end.AppendTo(page)))
}

// The reply to the first attempt is lost, and the second attempt is refused. The client compares the stored events to
// find out whether the append has succeeded.
func TestResentAppendIsComparedWithStoredEvents(t *testing.T) {
	own := []uuid.UUID{uuid.New(), uuid.New(), uuid.New()}
	other := []uuid.UUID{uuid.New(), uuid.New(), uuid.New(), uuid.New()}
	join := func(parts ...[]uuid.UUID) (all []uuid.UUID) {
		for _, p := range parts {
			all = append(all, p...)
		}
		return all
	}
	const stored, refused, unknown = "stored", "refused", "unknown"
	tests := []struct {
		name     string
		expected eventstore.ExpectedVersion
		first    int64 // number of the first event that can be read
		holds    []uuid.UUID
		outcome  string
		at       int64 // number of the first event of the append, if it is stored
	}{
		{"exact: it is there", 3, 0, join(other, own), stored, 4},
		{"exact: it is there, and more", 3, 0, join(other, own, other), stored, 4},
		{"exact: other events are there", 3, 0, join(other, other), refused, 0},
		{"exact: only the first events are there", 3, 0, join(other, own[:2], other), unknown, 0},
		{"exact: no events yet", 3, 0, other, unknown, 0},
		{"exact: too few events", 3, 0, join(other, own[:1]), unknown, 0},
		{"exact: truncated since", 3, 6, other, unknown, 0},
		{"exact: deleted since", 3, 0, nil, unknown, 0},
		{"no stream: it is there", eventstore.NoStream, 0, join(own, other), stored, 0},
		{"no stream: first after a soft delete", eventstore.NoStream, 7, join(own, other), stored, 7},
		{"no stream: other events were first", eventstore.NoStream, 0, other, refused, 0},
		{"no stream: the first events are truncated", eventstore.NoStream, 7, other, unknown, 0},
		{"no stream: deleted since", eventstore.NoStream, 0, nil, unknown, 0},
		{"any: the last events", eventstore.Any, 0, join(other, own), stored, 4},
		{"any: in the middle", eventstore.Any, 0, join(other, own, other), stored, 4},
		{"any: after a partial match", eventstore.Any, 0, join(own, own[2:]), stored, 0},
		{"any: only a part", eventstore.Any, 0, join(other, own[:2], other), unknown, 0},
		{"any: in another order", eventstore.Any, 0, []uuid.UUID{own[1], own[0], own[2]}, unknown, 0},
		{"any: not found", eventstore.Any, 0, other, unknown, 0},
		{"stream exists: it is there", eventstore.StreamExists, 0, join(other, own), stored, 4},
		{"stream exists: deleted since", eventstore.StreamExists, 0, nil, unknown, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					if f.Command != messages.WriteEvents {
						holding(p, f, tt.first, tt.holds)
						return true
					}
					if p.Number == 1 {
						return false // cut
					}
					last := tt.first + int64(len(tt.holds)) - 1
					p.SendRequest(f.ID, &messages.AppendCompleted{Result: messages.WrongExpectedVersion, HasCurrent: true, CurrentVersion: last})
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				var events []eventstore.EventData
				for _, id := range own {
					events = append(events, eventstore.EventData{ID: id, Type: "t"})
				}
				r, err := c.Append(t.Context(), "s", tt.expected, events)
				if tt.outcome == stored {
					require.NoError(t, err)
					require.EqualValues(t, tt.at, r.First)
					require.EqualValues(t, tt.at+2, r.Last)
					return
				}
				require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
				require.Equal(t, tt.outcome == unknown, eventstore.MaybeApplied(err), err)
			})
		})
	}
}

// Only one call may be in flight. Shutdown is called while the client compares the stored events of an append. These
// reads belong to the append, so that they do not wait, and Shutdown waits for them.
func TestShutdownLetsAReadBackFinish(t *testing.T) {
	own := []uuid.UUID{uuid.New()}
	events := []eventstore.EventData{{ID: own[0], Type: "t"}}
	serve := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command != messages.WriteEvents {
				time.Sleep(time.Second)
				holding(p, f, 0, own)
				return true
			}
			if p.Number == 1 {
				return false // cut
			}
			p.SendRequest(f.ID, &messages.AppendCompleted{Result: messages.WrongExpectedVersion})
			return true
		})
	}

	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, events)
			require.NoError(t, err)
		})
		time.Sleep(500 * time.Millisecond)
		require.NoError(t, c.Shutdown(t.Context()))
		group.Wait()
	}, eventstore.WithMaxInFlight(1))

	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		pending := c.AppendAsync(t.Context(), "s", eventstore.NoStream, events)
		require.NoError(t, c.Shutdown(t.Context()))

		_, err := pending.Wait(t.Context())
		require.NoError(t, err, "nobody was waiting for the result during Shutdown")
	}, eventstore.WithMaxInFlight(1))
}
