package streamcopy

import (
	"fmt"
	"slices"
	"strings"
)

// What a user should know about a copy that succeeds. Package scope has the notes about the streams of the server.
const (
	noteEmitted = "these streams were written by a projection and are copied; exclude them if the projection will run on the target"
	noteLinks   = "some links point into projection streams, whose event numbers can differ on the target"
	noteMaxAge  = "$maxAge counts from the time of the copy, because copied events get new timestamps"
	noteKept    = "the target keeps its own metadata, or events that are deleted in the source, because applications may already be using it"
	noteRemoved = "events that are deleted on the target are still readable in the source; if they must be removed, delete them in the source too"
	noteOthers  = "streams that exist only on the target are left unchanged"
	NoteExpired = "events that have expired since the export are skipped"
	noteIgnored = "the source ignores the metadata of these streams, and it would break the target's projections; " +
		`the copy stores it under the key "ignoredMetadata"`
	noteErased    = "a key was erased after it was copied; scavenge the target too, or the key will remain in its $all"
	noteUnmatched = "nothing in the source matches these excluded names"
)

// note is a text with the names of the streams or groups that it is about.
type note struct {
	text  string
	names []string
	named map[string]bool
	more  bool
}

// examples is how many names a note has, unless the user has to act on each.
const examples = 3

// Note adds a name to a note that gives examples.
func (p *Plan) Note(text, name string) {
	if n := p.NoteWith(text); len(n.names) < examples {
		n.add(name)
	} else if !n.named[name] {
		n.more = true
	}
}

// NoteEach adds a name to a note that lists all of them.
func (p *Plan) NoteEach(text, name string) { p.NoteWith(text).add(name) }

func (p *Plan) NoteWith(text string) *note {
	i := slices.IndexFunc(p.notes, func(n *note) bool { return n.text == text })
	if i < 0 {
		i, p.notes = len(p.notes), append(p.notes, &note{text: text, named: make(map[string]bool)})
	}
	return p.notes[i]
}

func (n *note) add(name string) {
	if !n.named[name] {
		name = strings.Clone(name)
		n.names, n.named[name] = append(n.names, name), true
	}
}

func (n *note) String() string {
	if len(n.names) == 0 {
		return n.text
	}
	quoted := make([]string, len(n.names))
	for i, name := range n.names {
		quoted[i] = fmt.Sprintf("%q", name)
	}
	names := strings.Join(quoted, ", ")
	if n.more {
		names += " and more"
	}
	return n.text + " (" + names + ")"
}
