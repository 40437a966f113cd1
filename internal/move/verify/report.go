package verify

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// MaxProblems is how many problems a report names.
const MaxProblems = 20

// Report is the result of a round.
type Report struct {
	Streams int   // that the source has, with the deleted ones. Only the last round counts them
	Events  int64 // that are equal on both servers
	Groups  int   // that the source has

	Different  int      // streams, groups and settings that differ
	Behind     int      // those of which the target only lacks the latest changes
	Unreadable int      // those that a user may not read
	Problems   []string // the first MaxProblems of these, with the differences first
	Notes      []string // what is no difference or was not verified, and should be known
}

var (
	// ErrDiffers says that the target has something that the source does not have, or lacks what a copy has written.
	ErrDiffers = errors.New("the target differs from the source")
	// ErrBehind says that the target only lacks the latest changes of the source.
	ErrBehind = errors.New("the target is behind the source")
	// ErrUnreadable says that no difference was found, but a user may not read some streams.
	ErrUnreadable = errors.New("the verification is not complete")
	// ErrNothing says that the source does not have what is selected.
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

// problem is the reason why a stream, a group or a setting is not verified.
type problem struct {
	kind kind
	text string
	firm bool // no later write can explain it
}

func differs(format string, args ...any) *problem {
	return &problem{kind: isDifferent, text: fmt.Sprintf(format, args...)}
}

func behind(format string, args ...any) *problem {
	return &problem{kind: isBehind, text: fmt.Sprintf(format, args...)}
}

// add adds a problem to a report. p may be nil.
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
	case v.alone:
		r.Unreadable++
	default: // a copy needs fewer permissions
		v.notes.add("not verified, because "+p.text, subject)
		return
	}
	if at < MaxProblems {
		r.Problems = slices.Insert(r.Problems, at, subject+": "+p.text)
		r.Problems = r.Problems[:min(len(r.Problems), MaxProblems)]
	}
}

const (
	noteOnlyTarget = "the target has streams that the source does not have, which stay"
	noteLater      = "the source has changed streams since they were copied: stop the writers, and repeat the command"
	noteBlind      = "the user may not read $all of the target, so these are not verified: the order of $all, the positions of groups " +
		"on $all and on projections, streams that only the target has, and what others write there during the verification"
	noteLateDelete = "streams are deleted later in $all of the target than in that of the source, as in copies by earlier releases"
)

// examples is how many names a note has.
const examples = 3

// notes has texts with the names of the first streams or groups that they are about. It is safe for concurrent use.
type notes struct {
	mu    sync.Mutex
	texts []string
	names map[string][]string // one more than examples, if there are more
}

// add adds a note. name may be empty.
func (n *notes) add(text, name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	names, known := n.names[text]
	if !known {
		if n.texts = append(n.texts, text); n.names == nil {
			n.names = make(map[string][]string)
		}
	}
	if name != "" && len(names) <= examples && !slices.Contains(names, name) {
		names = append(names, name)
	}
	n.names[text] = names
}

func (n *notes) list() (list []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, text := range n.texts {
		if names := n.names[text]; len(names) > examples {
			text += " (" + strings.Join(names[:examples], ", ") + " and more)"
		} else if len(names) > 0 {
			text += " (" + strings.Join(names, ", ") + ")"
		}
		list = append(list, text)
	}
	return list
}
