package transport

import (
	"cmp"
	"errors"
	"hash/maphash"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/appendqueue"
	"github.com/goeventstore/eventstore/messages"
)

// MaxDoubts is how many of the latest appends in doubt a client is sure to remember. It keeps up to twice as many,
// which take about 15 MB.
const MaxDoubts = 100_000

// Doubts remembers the appends without an exact version whose callers were told that they may have been stored. A new
// leader would not recognize a repeat of one, so the repeat gets the same search as a resend by the client itself.
type Doubts struct {
	mu sync.Mutex
	// The values are times before the first attempts. When newer is full, it replaces older.
	newer, older map[doubtKey]time.Time
}

// doubtKey identifies an append by its first event. It has a hash of the stream, whose name can be very long.
type doubtKey struct {
	stream uint64
	first  uuid.UUID
}

var doubtSeed = maphash.MakeSeed()

func keyOf(m *messages.Append) doubtKey {
	return doubtKey{maphash.String(doubtSeed, m.Stream), m.Events[0].ID}
}

// canDuplicate reports whether a server may store the events of an append a second time. An exact expected version
// rules that out. Without one, the server detects a repeat only while it has the event IDs cached.
func canDuplicate(m *messages.Append) bool { return m.Expected < expectNoStream && len(m.Events) > 0 }

// Add records that m may have been stored after the given time.
func (d *Doubts) Add(m *messages.Append, sentAfter time.Time) {
	if !canDuplicate(m) {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	key := keyOf(m)
	if earlier, isKnown := d.find(key); isKnown && earlier.Before(sentAfter) {
		sentAfter = earlier
	}
	if d.newer == nil || len(d.newer) >= MaxDoubts {
		d.older = d.newer
		d.newer = make(map[doubtKey]time.Time)
	}
	d.newer[key] = sentAfter
}

// Find reports whether m repeats an append in doubt, and returns a time before the first attempt of that append.
func (d *Doubts) Find(m *messages.Append) (sentAfter time.Time, isRepeat bool) {
	if !canDuplicate(m) {
		return time.Time{}, false
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	if d.newer == nil {
		return time.Time{}, false
	}
	return d.find(keyOf(m))
}

func (d *Doubts) find(key doubtKey) (sentAfter time.Time, isKnown bool) {
	if sentAfter, isKnown = d.newer[key]; isKnown {
		return sentAfter, true
	}
	sentAfter, isKnown = d.older[key]
	return sentAfter, isKnown
}

// Remove forgets an append whose repeat has succeeded.
func (d *Doubts) Remove(m *messages.Append) {
	if !canDuplicate(m) {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	key := keyOf(m)
	delete(d.newer, key)
	delete(d.older, key)
}

// KeepsDoubt reports whether a repeat that has failed with err counts as one that may have been stored, even if it was
// not sent. A rejection does not, or a program that repeats an append while it is in doubt would never stop.
func KeepsDoubt(err error) bool { return endingOf(err) != rejected || errors.Is(err, errPartlyStored) }

// resumeDoubt makes a new append continue the append in doubt that it repeats, if there is one.
func (w *Write) resumeDoubt() {
	if w.IDs != appendqueue.NewIDs {
		w.sentAfter, w.isRepeat = w.t.Doubts.Find(&w.Append)
	}
}

// settleDoubt updates the doubts with the outcome of a completed append. err is the error of the call.
func (w *Write) settleDoubt(err error) {
	if err == nil && w.Completed.Result == messages.Success {
		if w.isRepeat {
			w.t.Doubts.Remove(&w.Append)
		}
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mayBeApplied(err) {
		w.t.Doubts.Add(&w.Append, w.beforeAttempts())
	}
}

// DoubtPending records a pending append as one in doubt, because its caller has stopped waiting and may repeat it.
func (w *Write) DoubtPending() {
	s := w.t.streams
	s.mu.Lock()
	defer s.mu.Unlock()

	request := cmp.Or(w.batch, w)
	request.mu.Lock()
	defer request.mu.Unlock()
	w.t.Doubts.Add(&w.Append, request.beforeAttempts())
}
