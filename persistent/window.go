package persistent

import (
	"github.com/goeventstore/eventstore/internal/base/linked"
)

// window lists the messages that the server counts as in flight for this client, as far as the client knows, oldest
// first.
type window struct {
	messages linked.List[Message]
	count    int
}

// add appends a message. If the window is already at its capacity, add removes the oldest message: the server can only
// have sent another because that message timed out and was taken back.
func (w *window) add(m *Message, capacity int) {
	if w.count == capacity {
		w.remove(w.messages.First())
	}

	m.original = m
	w.messages.Add(m, &m.inWindow)
	w.count++
}

// remove takes m out of the window if it is in it.
func (w *window) remove(m *Message) {
	removed := w.messages.Remove(&m.original.inWindow)
	if removed {
		w.count--
	}
}

func (w *window) clear() {
	for w.count > 0 {
		w.remove(w.messages.First())
	}
}
