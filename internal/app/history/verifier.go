package history

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// Verifier verifies that the server still has the history that a reader has passed. It is not safe for concurrent use.
//
// Point is the last checkpoint that a fingerprint covers. The reader's checkpoint can be further ahead, because the
// server does not send events that a filter excludes. Extend closes this gap.
type Verifier struct {
	Stream
	Point

	connection int64 // identifies the connection on which the reader last subscribed
	// result is the outcome of the latest check that the server still has the last event that we read.
	result CheckResult
}

// Advance moves the point after an event that the reader has received.
func (t *Verifier) Advance(e *eventstore.ResolvedEvent) {
	t.setAfter(e)
	t.result = Same
}

// Resume is called when the reader has subscribed. It reports whether that was on a new connection, in which case the
// fingerprint must be checked.
func (t *Verifier) Resume() (isNew bool) {
	connection := private.Session(t.Client).Connection()
	isNew = connection != t.connection
	if isNew || t.result == Unknown {
		t.connection = connection
		t.Invalidate()
	}
	return isNew
}

// Reconnected reports whether the client has lost its connection since Resume, so replies may be from another history.
func (t *Verifier) Reconnected() bool { return private.Session(t.Client).Connection() != t.connection }

// Invalidate records that the fingerprint must be checked before the reader continues.
func (t *Verifier) Invalidate() {
	t.result = Unknown
	if t.Fingerprint.IsZero() {
		t.result = Gone
	}
}

// Result returns the result of Verify. It is Unknown while the fingerprint must be checked.
func (t *Verifier) Result() CheckResult { return t.result }

// Verify compares the fingerprint with the server. It returns the errors of Stream.Check.
func (t *Verifier) Verify(ctx context.Context) (err error) {
	t.result, err = t.Check(ctx, t.Fingerprint)
	return err
}

// Extend moves the point to the checkpoint of the reader if that is later, which takes a request. It returns the point,
// which is unchanged after a failure.
func (t *Verifier) Extend(ctx context.Context, to eventstore.Checkpoint) Point {
	if ordering.Before(t.Checkpoint, to) {
		t.fingerprintAt(ctx, to)
	}
	return t.Point
}

// Identify fetches a fingerprint for a reader that started at the end of its stream, and returns the point.
func (t *Verifier) Identify(ctx context.Context) Point {
	t.fingerprintAt(ctx, t.Checkpoint)
	return t.Point
}

// fingerprintTimeout limits the wait for a fingerprint, the event ID that later tells us whether the server lost data.
// A reader can continue without one.
const fingerprintTimeout = 5 * time.Second

func (t *Verifier) fingerprintAt(ctx context.Context, to eventstore.Checkpoint) {
	if !t.result.Holds() || t.Reconnected() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, fingerprintTimeout)
	defer cancel()
	m, err := t.fingerprintBefore(ctx, to)
	// Don't trust an answer that came after a reconnect. The server may have been restored from a backup in between.
	if err != nil || t.Reconnected() {
		return
	}

	t.Checkpoint = to
	if ordering.Before(t.Fingerprint.At, m.At) {
		t.Fingerprint = m
	}
}
