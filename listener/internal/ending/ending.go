// Package ending says how the work of a runner has ended, in terms of what happens next.
package ending

import "github.com/goeventstore/eventstore/listener/internal/errkind"

// End is the result of a session. The zero value is a stop without an error.
type End struct {
	Next Next
	Err  error
}

// Next is what follows a session.
type Next int

// These end the work under a lease, so the runner returns them to package lease.
const (
	Stop    Next = iota // the runner stops, and returns Err
	StandBy             // the lease is lost or was not granted, as Err says, and the runner waits for it
	GiveWay             // the lease is released, so that a standby can acquire it
	Split               // the listener has partitions, whose runners take over
)

// After these, the runner keeps its lease and begins another session.
const (
	Resume    Next = iota + Split + 1 // as soon as the pause is over
	Recheck                           // when a node that lags may have reached the checkpoint
	Again                             // after a backoff
	AgainSoon                         // after a short backoff, because someone may be waiting for a rebuild
)

// With returns the end of work that has returned err, which may be nil.
func With(err error) End {
	if errkind.Of(err) == errkind.NoLease {
		return End{Next: StandBy, Err: err}
	}
	return End{Next: Stop, Err: err}
}

// IsClean reports whether the work has stopped because it was told to, and without an error.
func (e End) IsClean() bool { return e.Next == Stop && e.Err == nil }
