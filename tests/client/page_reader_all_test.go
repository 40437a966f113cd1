package client_test

import (
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// transactionLog is a log of single events with a transaction of three events in between. Like servers from 20.6 to
// 23.10.1, it leaves out the transaction if it has compared as many events with the filter as the page may have.
type transactionLog struct {
	events, transaction int64 // the number of events, and that of the first one of the transaction
	requests            int
}

func (l *transactionLog) page(t *testing.T, f messages.Frame) messages.Request {
	t.Helper()
	var m pb.FilteredReadAllEvents
	require.Equal(t, messages.FilteredReadAllEventsForward, f.Command)
	require.NoError(t, (messages.Reply{Body: f.Body}).Unmarshal(&m))
	l.requests++
	from := m.GetCommitPosition()
	next, compared, found := from, int32(0), int32(0)
	head := messages.AllPage{Commit: from, Prepare: from}
	body := head.AppendHead(nil)
	for ; next < l.events && compared < m.GetMaxSearchWindow() && found < m.GetMaxCount(); next++ {
		inTransaction := next >= l.transaction && next < l.transaction+3
		if inTransaction && compared >= m.GetMaxCount() {
			continue
		}
		if compared++; inTransaction {
			record := messages.EventRecord{Stream: "rare", ID: uuid.New(), Type: "t", Number: next - l.transaction}
			body = messages.AppendResolved(body, 3, record.AppendTo(nil), nil, next, next)
			found++
		}
	}
	head.NextCommit, head.NextPrepare = next, next
	if body = head.AppendTo(body); next == l.events {
		body = append(body, 6<<3, 1) // the end of the stream
	}
	return messages.Raw(f.Command+1, body)
}

// A filtered read finds the events of transactions, whatever the size of its pages is, and passes many events without a
// match with few requests.
func TestFilteredReadsFindTransactions(t *testing.T) {
	const events = 100_000
	rare := eventstore.StreamPrefix("rare")
	for name, tt := range map[string]struct {
		read        func(t *testing.T, c *eventstore.Client) []int64
		maxRequests int
	}{
		"a sequence": {maxRequests: 55, read: func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadAll(t.Context(), eventstore.Start, rare) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		}},
		"small pages": {maxRequests: 60, read: func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadAll(t.Context(), eventstore.Start, rare, eventstore.PageSize(2)) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		}},
		"pages of one event": {maxRequests: 200, read: func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for page := (eventstore.Page{Next: eventstore.Start}); !page.End; {
				var err error
				page, err = c.ReadPage(t.Context(), eventstore.AllStreams, page.Next, 1, rare)
				require.NoError(t, err)
				require.LessOrEqual(t, len(page.Events), 1)
				for _, e := range page.Events {
					numbers = append(numbers, e.Event.Number)
				}
			}
			return numbers
		}},
	} {
		t.Run(name, func(t *testing.T) {
			log := &transactionLog{events: events, transaction: 700}
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					p.SendRequest(f.ID, log.page(t, f))
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				require.Equal(t, []int64{0, 1, 2}, tt.read(t, c))
				require.LessOrEqual(t, log.requests, tt.maxRequests)
			})
		})
	}
}

// A page after a position requests one event more, because the first one is the event at the position. If that event
// does not exist any more, the additional event belongs to the next page, even if the server reports the end.
func TestReadAfterAnEventThatIsGone(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m pb.FilteredReadAllEvents
			require.NoError(t, (messages.Reply{Body: f.Body}).Unmarshal(&m))
			page := messages.AllPage{NextCommit: 9, NextPrepare: 9}
			body := page.AppendHead(nil)
			from := max(m.GetCommitPosition(), 6)
			for at := from; at < min(from+int64(m.GetMaxCount()), 9); at++ {
				r := messages.EventRecord{Stream: "stream", Type: "numbered", Number: at}
				body = messages.AppendResolved(body, 3, r.AppendTo(nil), nil, at, at)
			}
			p.SendRequest(f.ID, messages.Raw(f.Command+1, append(page.AppendTo(body), 6<<3, 1)))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		var numbers []int64
		for from, end := eventstore.AfterPosition(eventstore.Position{Commit: 5, Prepare: 5}), false; !end; {
			slice, err := c.ReadPage(t.Context(), eventstore.AllStreams, from, 2, eventstore.StreamPrefix("s"))
			require.NoError(t, err)
			for _, e := range slice.Events {
				numbers = append(numbers, e.Event.Number)
			}
			from, end = slice.Next, slice.End
		}
		require.Equal(t, []int64{6, 7, 8}, numbers)
	})
}

func TestOnlyARefusedReadFromTheEndIsRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadAllEventsBackward {
				return eventstoretest.Pass
			}
			return refusedPage(messages.ReadAllEventsBackwardCompleted, messages.ReadAllError, "no chunk has this position")
		})
		for _, from := range []eventstore.Checkpoint{eventstore.End, eventstore.AfterPosition(eventstore.Position{Commit: 1, Prepare: 1})} {
			_, err := c.ReadPage(t.Context(), eventstore.AllStreams, from, 1, eventstore.Backward())
			require.ErrorAs(t, err, new(*eventstore.ServerError))
			require.Equal(t, from.IsEnd(), eventstore.Retryable(err), "from %v", from)
		}
	})
}
