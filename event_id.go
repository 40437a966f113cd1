package eventstore

import (
	"encoding/binary"
	"math/rand/v2"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/appendqueue"
)

// madeID is an id that WithNewID has made. All copies of the event share it.
type madeID struct {
	id   uuid.UUID
	used atomic.Bool // an append or a transaction had the event
}

// WithNewID returns a copy of the event with a new random ID. Unlike with an ID that you set yourself, appends of such
// an event are batched and keep their order, like those of an event without an ID. You can also append the event again
// after an error, because the server recognizes its ID. [JSONEvent] and package typed call WithNewID for you.
func (e EventData) WithNewID() EventData {
	e.ID = newEventID()
	e.made = &madeID{id: e.ID}
	return e
}

// useID returns the id with which the event is sent, and where that comes from.
func (e *EventData) useID() (uuid.UUID, appendqueue.IDs) {
	switch {
	case e.ID == uuid.UUID{}:
		return newEventID(), appendqueue.NewIDs
	case e.made == nil || e.made.id != e.ID:
		return e.ID, appendqueue.OwnIDs
	case e.made.used.Swap(true):
		return e.ID, appendqueue.RepeatedIDs
	}
	return e.ID, appendqueue.NewIDs
}

// newEventID returns a random id. The generator of math/rand takes a fifth of the time of the system's generator. It is
// good enough, because an event id is not a secret.
func newEventID() (id uuid.UUID) {
	binary.LittleEndian.PutUint64(id[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(id[8:], rand.Uint64())
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}
