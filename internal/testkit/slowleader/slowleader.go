// Package slowleader makes an embedded server write in several steps, as a real leader does:
//
//   - A commit takes time. Reads do not show its events yet, but an append that conflicts with them is refused at once.
//   - A soft-deleted stream becomes readable only some time after the append that recreates it. Until then, reads get
//     "no stream" with the number of the new event, and the old metadata.
//   - A later append to the stream, also one without events, succeeds only after both.
//
// It works only in virtual time, and only for appends to a single stream. Unlike on a real leader, the later requests
// of a connection wait for its commit, so give each rival its own client.
package slowleader

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

const (
	// Commit is the time from accepting an append to storing it.
	Commit = 3 * time.Millisecond
	// Recreation is the further time until a soft-deleted stream is readable.
	Recreation = 20 * time.Millisecond
	// latency is the mean delay of a request. Without it, a loop that retries a rejection would stop virtual time.
	latency = 500 * time.Microsecond
)

// Run is eventstoretest.Run for such a server in memory.
func Run(tb testing.TB, opts ...eventstoretest.Option) *eventstoretest.Server {
	tb.Helper()
	srv := eventstoretest.Run(tb, append(opts, eventstoretest.InMemory())...)
	direct, err := eventstore.Connect(tb.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(tb, err)
	l := &leader{tb: tb, direct: direct, lock: make(chan struct{}, 1), writes: make(map[string]write)}
	remove := srv.Intercept(l.intercept)
	tb.Cleanup(func() {
		remove()
		time.Sleep(time.Second) // until no request waits any more
		require.NoError(tb, direct.Close())
	})
	return srv
}

type leader struct {
	tb     testing.TB
	direct *eventstore.Client // its requests are not intercepted

	lock   chan struct{}    // has a value while somebody uses writes. Unlike a mutex, it works in virtual time
	writes map[string]write // the last one of each stream
}

// write is an append that the leader has accepted.
type write struct {
	firstID      messages.ID
	before, last int64 // the stream's last event number without and with it
	storedAt     time.Time
	readableAt   time.Time
	oldMetadata  []byte // the reply to a read of the metadata; nil unless the write recreates the stream
}

func (l *leader) intercept(f *eventstoretest.Frame) eventstoretest.Fault {
	switch f.Command {
	case messages.WriteEvents:
		travel()
		return l.append(f)
	case messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward:
		travel()
		return l.read(f)
	}
	return eventstoretest.Pass
}

// check reports an error without ending the goroutine, which belongs to the proxy.
func (l *leader) check(err error) {
	l.tb.Helper()
	assert.NoError(l.tb, err)
}

// travel varies the latency, or the same rival would win each race.
func travel() { time.Sleep(time.Duration(float64(latency) * (0.5 + rand.ExpFloat64()/2))) }

func (l *leader) append(f *eventstoretest.Frame) eventstoretest.Fault {
	var m messages.Append
	l.check(m.Decode(f.Body, nil))
	for {
		w, isEarlier := l.begin(&m)
		switch {
		case !isEarlier:
			time.Sleep(time.Until(w.storedAt))
			return eventstoretest.Pass
		case w.conflictsWith(&m):
			rejection := messages.AppendCompleted{Result: messages.WrongExpectedVersion, First: -1, Last: -1, HasCurrent: true, CurrentVersion: w.last}
			body, err := rejection.AppendTo(nil)
			l.check(err)
			return eventstoretest.Answer(messages.WriteEventsCompleted, body)
		case m.Expected >= 0 && m.Expected < w.before: // the server knows whether it is outdated or a repeat
			return eventstoretest.Pass
		}
		time.Sleep(time.Until(w.readableAt))
	}
}

func (w write) conflictsWith(m *messages.Append) bool {
	isRepeat := len(m.Events) > 0 && messages.ID(m.Events[0].ID) == w.firstID
	alsoRecreates := w.oldMetadata != nil && m.Expected == int64(eventstore.NoStream)
	wantsItsPlace := m.Expected == w.before || alsoRecreates
	return wantsItsPlace && !isRepeat
}

// begin returns an earlier write that is not readable yet, or else the write of m. That is zero if m stores nothing.
func (l *leader) begin(m *messages.Append) (w write, isEarlier bool) {
	l.lock <- struct{}{}
	defer func() { <-l.lock }()
	earlier := l.writes[m.Stream]
	if time.Now().Before(earlier.readableAt) {
		return earlier, true
	}
	ctx := context.WithoutCancel(l.tb.Context())
	page, err := l.direct.ReadPage(ctx, m.Stream, eventstore.End, 1, eventstore.Backward(), eventstore.RawLinks())
	isMissing := errors.Is(err, eventstore.ErrStreamNotFound)
	if len(m.Events) == 0 || !accepts(eventstore.ExpectedVersion(m.Expected), page.Version(), isMissing) {
		return write{}, false
	}
	w = write{firstID: messages.ID(m.Events[0].ID), before: page.Last, last: page.Last + int64(len(m.Events)), storedAt: time.Now().Add(Commit)}
	w.readableAt = w.storedAt.Add(time.Nanosecond) // the server itself needs no virtual time
	if isMissing && page.Last >= 0 {
		reply, err := l.direct.Call(ctx, &messages.EventRead{Stream: "$$" + m.Stream, Number: -1})
		l.check(err)
		w.oldMetadata, w.readableAt = reply.Body, w.storedAt.Add(Recreation)
	}
	l.writes[m.Stream] = w
	return w, false
}

func accepts(expected, last eventstore.ExpectedVersion, isMissing bool) bool {
	switch expected {
	case eventstore.NoStream:
		return isMissing
	case eventstore.StreamExists:
		return !isMissing
	default:
		return expected == eventstore.Any || expected == last
	}
}

// read answers for a stream that is being recreated.
func (l *leader) read(f *eventstoretest.Frame) eventstoretest.Fault {
	var m messages.EventRead // each kind of read begins with the stream
	_ = m.Decode(f.Body, nil)
	stream, isMetadata := strings.CutPrefix(m.Stream, "$$")
	l.lock <- struct{}{}
	w := l.writes[stream]
	<-l.lock
	isHidden := w.oldMetadata != nil && !time.Now().Before(w.storedAt) && time.Now().Before(w.readableAt)
	page := messages.StreamPage{Result: messages.ReadStreamNoStream, Next: -1, Last: w.last, EndOfStream: true}
	switch {
	case !isHidden, isMetadata && f.Command != messages.ReadEvent:
		return eventstoretest.Pass
	case isMetadata:
		return eventstoretest.Answer(messages.ReadEventCompleted, w.oldMetadata)
	case f.Command == messages.ReadEvent:
		return eventstoretest.Answer(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventNoStream, nil, nil, ""))
	case f.Command == messages.ReadStreamEventsForward:
		return eventstoretest.Answer(messages.ReadStreamEventsForwardCompleted, page.AppendTo(nil))
	}
	return eventstoretest.Answer(messages.ReadStreamEventsBackwardCompleted, page.AppendTo(nil))
}

// Deleted stores the event 0 in a new stream, and soft-deletes the stream.
func Deleted(tb testing.TB, c *eventstore.Client, stream string) {
	tb.Helper()
	_, err := c.AppendOne(tb.Context(), stream, eventstore.NoStream, eventstore.EventData{Type: "deleted"})
	require.NoError(tb, err)
	_, err = c.Delete(tb.Context(), stream, eventstore.Any)
	require.NoError(tb, err)
}
