package engine

// This file owns the question whether a state that was built earlier may be used, whether it comes from a cache or from
// a snapshot. A caller says what it knows about the state and what it needs it for. tests/rules has the table.

// Candidate describes a state that was built earlier. The zero value is a cached one that nobody has checked.
type Candidate struct {
	Source Source
	Code   Code
	Event  Evidence

	IsPersonal bool // it may have personal data in plaintext, which an erasure has not reached
	IsPartial  bool // the code that built it has left out events that it could not decode
}

// Source says where a state was kept.
type Source int

// The sources of a state.
const (
	Cached   Source = iota
	Snapshot        // stored at the end of the stream, to save time
	Halfway         // stored by a load on its way, so an older snapshot may have more events
	Epoch           // stored for good, to stand in for deleted events
)

// Code says how the code that has built a state relates to the running code.
type Code int

// The relations between two programs, from the closest on.
const (
	SameCode        Code = iota // the same executable, or the same Version
	OtherBuild                  // the same types, but Evolve may have been fixed since
	OtherEventTypes             // the events may have been decoded in another way
	OtherVersion                // the state has another type or meaning
)

// Evidence is what is known about the last event of a state.
type Evidence int

// The kinds of evidence.
const (
	Unchecked    Evidence = iota // nobody has looked for it on the present connection
	Remembered                   // it was there on this connection, but a deletion would have gone unnoticed since
	Confirmed                    // a read has just shown it
	Namesake                     // the stream has its ID with another time: it was moved, or is another storage's
	Gone                         // it was deleted, so nobody can tell whose it was
	Contradicted                 // the stream has another event in its place, or none yet
)

// Purpose is what a caller needs a state for.
type Purpose int

// The purposes of a state.
const (
	ToAppend        Purpose = iota // store the events that were decided on it, without a read
	ToAnswer                       // decide on it, or return it to a caller who accepts an older state, without a read
	ToContinue                     // apply the later events to it, in a read that also checks its last event
	ToReplaceEvents                // the same, when the events before it are deleted
	ToShow                         // return a snapshot as it is
)

// Verdict says whether a state may be used. A caller tries the states with the lowest verdict first.
type Verdict int

// The verdicts of Judge.
const (
	Usable     Verdict = iota
	Fallback           // it may lack a fix, but it is the only record of some events
	LastResort         // it may be inexact too
	Refused
)

// Judge decides whether a state may be used for a purpose.
func Judge(c Candidate, purpose Purpose) Verdict {
	switch {
	case c.Code == OtherVersion, c.Event == Contradicted:
		return Refused
	case c.Event == Gone && purpose != ToShow:
		return Refused
	case c.IsPersonal && purpose != ToReplaceEvents:
		return Refused
	}

	switch purpose {
	case ToAppend:
		return usableIf(c.Event == Confirmed)
	case ToAnswer:
		return usableIf(c.Event == Confirmed || c.Event == Remembered)
	case ToContinue:
		return usableIf(c.Source != Epoch && c.Code == SameCode && c.Event != Namesake)
	case ToShow:
		// No replay could replace an epoch, so after a move it is shown although its time differs.
		isOwn := c.Event != Namesake || c.Source == Epoch
		return usableIf(isOwn && c.Source != Halfway && c.Code <= OtherBuild)
	case ToReplaceEvents:
		return judgeReplacement(c)
	}
	return Refused
}

// judgeReplacement ranks a state that may be all that is left of some events.
func judgeReplacement(c Candidate) Verdict {
	switch {
	case c.Code == OtherEventTypes && c.IsPartial:
		return Refused
	case c.Code == OtherEventTypes, c.Event == Namesake && c.Source != Epoch:
		return LastResort
	case c.Code == OtherBuild, c.Event == Namesake:
		return Fallback
	}
	return Usable
}

func usableIf(isUsable bool) Verdict {
	if isUsable {
		return Usable
	}
	return Refused
}

// MayAnswer reports whether a cached state with this evidence may be used without a read.
func MayAnswer(event Evidence) bool {
	return Judge(Candidate{Event: event}, ToAnswer) == Usable
}
