package persistent

import "github.com/goeventstore/eventstore/internal/base/linked"

// takenList lists the messages that Recv has taken, oldest first, until their ack is buffered or their nack is sent. So
// it includes those with a delayed nack. Ready messages and unsent acks also occupy the window, but are not listed.
type takenList struct {
	messages linked.List[Message]
	count    int
}

// add appends a message. If the list already fills the window, add removes the oldest message: the server can only have
// sent another because that message timed out and was taken back.
func (l *takenList) add(m *Message, windowSize int) {
	if l.count == windowSize {
		l.remove(l.messages.First())
	}

	m.original = m
	l.messages.Add(m, &m.inTaken)
	l.count++
}

// remove takes m out of the list if it is in it.
func (l *takenList) remove(m *Message) {
	removed := l.messages.Remove(&m.original.inTaken)
	if removed {
		l.count--
	}
}

func (l *takenList) clear() {
	for l.count > 0 {
		l.remove(l.messages.First())
	}
}
