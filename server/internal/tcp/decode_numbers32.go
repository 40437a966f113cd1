package tcp

import (
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// shapes32 lists the valid field types of the requests that contain an event number. It is for old server versions, in
// which that number must fit in 32 bits.
var shapes32 = map[messages.Command]*shape{
	messages.WriteEvents:                  writeShape.with32(2),
	messages.DeleteStream:                 deleteShape.with32(2),
	messages.TransactionStart:             transactionStartShape.with32(2),
	messages.ReadEvent:                    readEventShape.with32(2),
	messages.ReadStreamEventsForward:      readStreamShape.with32(2),
	messages.ReadStreamEventsBackward:     readStreamShape.with32(2),
	messages.CreatePersistentSubscription: groupShape.with32(4),
	messages.UpdatePersistentSubscription: groupShape.with32(4),
	messages.DeletePersistentSubscription: groupShape.with32(4),
}

// with32 returns a copy of s in which the given field must be a 32-bit event number.
func (s *shape) with32(field int) *shape {
	narrow := *s
	narrow.fields[field] = numbers32
	return &narrow
}

// numbersFit reports whether the event numbers in a request are small enough for the imitated server version. A true
// result does not mean that the rest of the request is valid.
func numbersFit(d *core.Rules, f *messages.Frame) bool {
	s := shapes32[f.Command]
	return !d.Numbers32 || s == nil || s.fits(f.Body, false)
}
