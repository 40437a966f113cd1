package eventstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// readBackLimit is how many events a search for an append reads to allow for a difference between the clocks.
const readBackLimit = MaxPageSize

// errUndecided says that the events of a stream do not show whether an append was stored.
var errUndecided = errors.New("cannot decide whether an earlier attempt was stored")

// readBack finds out whether an append was stored that was sent again and then refused with a wrong expected version.
// It compares the ids of the stored events:
//
//   - With the exact version n, the events can only be at n+1 and after it.
//   - With NoStream, they can only be the first events of the stream. These may be truncated.
//   - With Any and StreamExists, findStored has looked for them before the append was sent again.
//
// If the events are stored, the append has succeeded. Otherwise readBack returns the refusal. MaybeApplied is then
// false if other events have these numbers, and true if the stream does not show whether the append was stored.
func (c *Client) readBack(ctx context.Context, refused *OpError, expected ExpectedVersion, events []messages.NewEvent, opts []CallOption) (WriteResult, error) {
	first, stored, err := int64(0), false, errUndecided
	if len(events) > 0 && expected >= NoStream {
		first, stored, err = c.startsWith(ctx, refused.Stream, int64(expected)+1, events, opts)
	}
	switch {
	case err != nil:
		refused.Err = fmt.Errorf("%w (reading the stored events: %w)", refused.Err, err)
		return WriteResult{}, refused
	case !stored:
		refused.Unknown = false
		return WriteResult{}, refused
	}
	return WriteResult{
		First:    ExpectedVersion(first),
		Last:     ExpectedVersion(first) + ExpectedVersion(len(events)) - 1,
		Position: Position{Commit: -1, Prepare: -1}, // as in the reply of a server to a repeated write
	}, nil
}

// startsWith reports whether the events are in the stream, where the first one has the number from. It returns
// errUndecided if events are missing there, because they may have been truncated or may not be written yet.
func (c *Client) startsWith(ctx context.Context, stream string, from int64, events []messages.NewEvent, opts []CallOption) (first int64, stored bool, err error) {
	read := nestedRead(opts, RawLinks(), Limit(int64(len(events))))
	n := 0
	for e, err := range c.ReadStream(ctx, stream, At(from), read...) {
		if err != nil {
			return 0, false, err
		}
		o := e.Original()
		if n == 0 {
			first = o.Number
		}
		if o.ID != events[n].ID {
			if first > from || n > 0 { // earlier events are truncated, or the server has stored only the first ones
				return 0, false, errUndecided
			}
			return 0, false, nil
		}
		n++
	}
	if n < len(events) {
		return 0, false, errUndecided
	}
	return first, true, nil
}

// clockDifference is how far the clock of the client may be ahead of that of the server. Beyond that, findStored reads
// too few events, and only the server can recognize the append.
const clockDifference = time.Minute

// findStored looks for appends that the server may have stored; see transport.Config.FindStored. It reads backward to
// the time when the oldest of them was first sent. It allows for clockDifference only while it has read at most
// readBackLimit events more than the appends have.
func (c *Client) findStored(ctx context.Context, credentials []byte, appends []*transport.Write) (found []transport.Found, hasAll bool, err error) {
	var since time.Time
	limit := readBackLimit
	wanted := make([][]messages.NewEvent, len(appends))
	for i, a := range appends {
		sent := a.SentAfter()
		if sent.IsZero() { // it waits for the others
			continue
		}
		wanted[i] = a.Append.Events
		limit += len(wanted[i])
		if since.IsZero() || sent.Before(since) {
			since = sent
		}
	}
	s := newStoredSearch(wanted)
	if s.left == 0 {
		return s.found, true, nil
	}
	call := callOption(func(o *callOptions) {
		o.nested, o.credentials, o.anyNode = true, credentials, !appends[0].Append.RequireLeader
	})
	var oldest *Event
	for e, err := range c.ReadStream(ctx, appends[0].Append.Stream, End, call, RawLinks(), Backward(), PageSize(100)) {
		if errors.Is(err, ErrStreamNotFound) || errors.Is(err, ErrStreamDeleted) {
			return s.found, s.left == 0, nil
		}
		if err != nil {
			return s.found, false, err
		}
		oldest = e.Original()
		s.add(oldest)
		margin := clockDifference
		if len(s.read) >= limit {
			margin = 0
		}
		if s.left == 0 || oldest.Created.Before(since.Add(-margin)) {
			return s.found, s.left == 0, nil
		}
	}
	if oldest != nil {
		s.findTruncated(oldest.Number)
	}
	return s.found, s.left == 0, nil
}

// storedSearch finds appends in a stream that is read backward.
type storedSearch struct {
	appends [][]messages.NewEvent
	found   []transport.Found   // of each append: its longest part so far
	left    int                 // how many appends were not found whole yet
	starts  map[uuid.UUID][]int // indexes of the appends that begin with this id
	read    []uuid.UUID         // the ids of the events that were read, from the last one on
}

// newStoredSearch returns a search for appends. It ignores those without events.
func newStoredSearch(appends [][]messages.NewEvent) *storedSearch {
	s := &storedSearch{appends: appends, found: make([]transport.Found, len(appends)), starts: make(map[uuid.UUID][]int)}
	for i, events := range appends {
		if len(events) > 0 {
			s.left++
			s.starts[events[0].ID] = append(s.starts[events[0].ID], i)
		}
	}
	return s
}

// add adds an event. In the stream, it is the one before the event that was added last.
func (s *storedSearch) add(e *Event) {
	s.read = append(s.read, e.ID)
	for _, i := range s.starts[e.ID] {
		s.compare(i, 0, e.Number)
	}
}

// findTruncated finds the appends whose first events are truncated, such as by $maxCount. oldest is the number of the
// first event that can be read.
func (s *storedSearch) findTruncated(oldest int64) {
	for i, events := range s.appends {
		for gone := 1; gone < len(events) && int64(gone) <= oldest; gone++ {
			s.compare(i, gone, oldest)
		}
	}
}

// compare compares the events of append i, from the index from on, with the event that was added last and those after
// it in the stream. number is that of this event.
func (s *storedSearch) compare(i, from int, number int64) {
	events, n := s.appends[i], from
	for last := len(s.read) - 1; n < len(events) && last >= 0 && events[n].ID == s.read[last]; last-- {
		n++
	}
	if n > from && n > s.found[i].Events {
		s.found[i] = transport.Found{First: number - int64(from), Events: n}
		if n == len(events) {
			s.left--
		}
	}
}
