package verify

import (
	"errors"
	"fmt"
	"slices"
)

// MaxProblems is the maximum number of problems that a [Report] lists.
const MaxProblems = 20

// Report is the result of a round.
type Report struct {
	Streams int   // streams in the source, including deleted ones; counted only in the last round
	Events  int64 // events that are equal on both servers
	Groups  int   // groups in the source

	Different  int      // streams, groups and settings that differ
	Behind     int      // how many are only missing the latest changes on the target
	Unreadable int      // how many the user is not allowed to read
	Problems   []string // describes the first MaxProblems problems, with the differences first
	Notes      []string // harmless differences, and anything that was not verified
}

var (
	// ErrDiffers means that the target has something that the source lacks, or is missing something that a copy wrote.
	ErrDiffers = errors.New("the target differs from the source")
	// ErrBehind means that the target is only missing the source's latest changes.
	ErrBehind = errors.New("the target is behind the source")
	// ErrUnreadable means that no difference was found, but the user is not allowed to read some streams.
	ErrUnreadable = errors.New("the verification is not complete")
	// ErrNothing means that the selected streams do not exist in the source.
	ErrNothing = errors.New("there is nothing to verify")
)

func (r *Report) err() error {
	switch {
	case r.Different > 0:
		return ErrDiffers
	case r.Behind > 0:
		return ErrBehind
	case r.Unreadable > 0:
		return ErrUnreadable
	}
	return nil
}

type kind uint8

const (
	isDifferent kind = iota
	isBehind
	isUnreadable
)

// problem explains why a stream, group or setting failed verification.
type problem struct {
	kind      kind
	text      string
	permanent bool // later writes can't fix this, so don't put off reporting it while the stream is changing
}

func differs(format string, args ...any) *problem {
	return &problem{kind: isDifferent, text: fmt.Sprintf(format, args...)}
}

func behind(format string, args ...any) *problem {
	return &problem{kind: isBehind, text: fmt.Sprintf(format, args...)}
}

// add counts a problem in the report, and lists it if it is among the first MaxProblems. It does nothing if p is nil.
func (v *Verifier) add(r *Report, subject string, p *problem) {
	if p == nil {
		return
	}

	at := len(r.Problems)
	switch {
	case p.kind == isDifferent:
		at = r.Different
		r.Different++
	case p.kind == isBehind:
		r.Behind++
	case v.standalone:
		r.Unreadable++
	// Don't fail a copy because a read was denied. The user may be allowed to copy the data, but not to verify it.
	default:
		v.notes.Add("not verified, because "+p.text, subject)
		return
	}

	if at < MaxProblems {
		r.Problems = slices.Insert(r.Problems, at, subject+": "+p.text)
		r.Problems = r.Problems[:min(len(r.Problems), MaxProblems)]
	}
}

const (
	noteOnlyTarget = "streams that exist only on the target are left unchanged"
	noteLater      = "streams have changed in the source since they were copied; stop the writers and rerun the command"
	noteLogDenied  = "the user is not allowed to read $all on the target, so the following were not verified: the order of $all, " +
		"the positions of groups on $all and on projection streams, streams that exist only on the target, " +
		"and other clients' writes to the target during the verification"
	noteLateDelete = "the deletes of these streams come later in the target's $all than in the source's, as they do in copies made by earlier releases"
)
