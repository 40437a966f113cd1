package scope

import (
	"slices"
	"strings"
	"sync"
)

// examples is how many stream or group names a message gives as examples before it ends with "and more".
const examples = 3

// Notes collects messages for the user, each with the names of the streams or groups that it is about. It is safe for
// concurrent use.
type Notes struct {
	mu    sync.Mutex
	notes []*note
}

type note struct {
	text  string
	names []string
	named map[string]bool
	more  bool // some names were left out
}

// Add adds a name to a note that gives examples. With an empty name, it adds only the text.
func (n *Notes) Add(text, name string) { n.add(text, name, false) }

// AddEach adds a name to a note that lists all of them. Use it when the user must act on every name.
func (n *Notes) AddEach(text, name string) { n.add(text, name, true) }

func (n *Notes) add(text, name string, listsAll bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	i := slices.IndexFunc(n.notes, func(other *note) bool { return other.text == text })
	if i < 0 {
		i = len(n.notes)
		n.notes = append(n.notes, &note{text: text, named: make(map[string]bool)})
	}

	to := n.notes[i]
	switch {
	case name == "" || to.named[name]:
	case listsAll || len(to.names) < examples:
		to.names = append(to.names, name)
		to.named[name] = true
	default:
		to.more = true
	}
}

// List returns the notes in the order in which they were first added.
func (n *Notes) List() (list []string) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, note := range n.notes {
		text, names := note.text, strings.Join(note.names, ", ")
		if note.more {
			names += " and more"
		}
		if names != "" {
			text += " (" + names + ")"
		}
		list = append(list, text)
	}
	return list
}
