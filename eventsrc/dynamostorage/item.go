package dynamostorage

import (
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// item has the events of one append. All releases must be able to read items of earlier ones. The names of the attributes
// are not among the reserved words of DynamoDB, so that expressions can contain them.
type item struct {
	Stream  string    `dynamodbav:"streamName"`
	First   int64     `dynamodbav:"firstEvent"` // the number of the first event
	Created time.Time `dynamodbav:"created"`
	Edits   int64     `dynamodbav:"edits"` // how often events of the item were replaced or deleted
	Events  []event   `dynamodbav:"events"`
}

// event is an event in an item. A deleted event has only its id.
//
// An item is never removed, also when all its events are deleted. Otherwise this could happen:
//
//  1. Writer A reads that the last event has the number 5, and then gets no processor time.
//  2. Writer B stores the events 6 and 7 in one item each, and deletes all events before 7.
//  3. Writer A stores another event 6. Nothing would stop it if the item with the old one were gone.
type event struct {
	ID       uuid.UUID `dynamodbav:"id"`
	Type     string    `dynamodbav:"type,omitempty"`
	JSON     bool      `dynamodbav:"json,omitempty"`
	Data     []byte    `dynamodbav:"data,omitempty"`
	Metadata []byte    `dynamodbav:"metadata,omitempty"`
}

func newEvent(e eventstore.EventData) (event, error) {
	if err := e.Err(); err != nil {
		return event{}, err
	}
	if e.Type == "" || !utf8.ValidString(e.Type) {
		return event{}, fmt.Errorf("%w: the event type must be a non-empty UTF-8 string, got %q", eventstore.ErrArgument, e.Type)
	}
	if e.ID == uuid.Nil {
		e.ID = uuid.New()
	}
	return event{ID: e.ID, Type: e.Type, JSON: e.JSON, Data: e.Data, Metadata: e.Metadata}, nil
}

func (e *event) deleted() bool { return e.Type == "" }

// last returns the number of the last event. For the zero item, which stands for a stream without events, it is -1.
func (it *item) last() int64 { return it.First + int64(len(it.Events)) - 1 }

// event returns the event with a number, or nil if the item does not have it.
func (it *item) event(number int64) *eventstore.Event {
	if number < it.First || number > it.last() || it.Events[number-it.First].deleted() {
		return nil
	}
	e := it.Events[number-it.First]
	return &eventstore.Event{
		Stream: it.Stream, Number: number, ID: e.ID, Type: e.Type, JSON: e.JSON, Data: e.Data, Metadata: e.Metadata, Created: it.Created,
	}
}

// isSameAppend reports whether two items have the same events at the same place.
func (it *item) isSameAppend(other *item) bool {
	return it.First == other.First && slices.EqualFunc(it.Events, other.Events, func(a, b event) bool { return a.ID == b.ID })
}

// deleteBefore deletes the events before a number. It returns false if they were deleted already.
func (it *item) deleteBefore(number int64) (changed bool) {
	for i := range it.Events {
		if e := &it.Events[i]; it.First+int64(i) < number && !e.deleted() {
			*e, changed = event{ID: e.ID}, true
		}
	}
	return changed
}

// MaxItemSize is DynamoDB's maximum item size, in bytes.
const MaxItemSize = 400 << 10

// checkSize returns an error if DynamoDB would refuse the item. It counts like DynamoDB, or a few bytes more.
func (it *item) checkSize() error {
	size := len(it.Stream) + 120 // the names of the attributes, and their small values
	for _, e := range it.Events {
		size += len(e.Type) + len(e.Data) + len(e.Metadata) + 50
	}
	if size > MaxItemSize {
		return &TooLargeError{Stream: it.Stream, Size: size}
	}
	return nil
}

// TooLargeError reports that an append or a snapshot does not fit into a DynamoDB item. Nothing was stored. It also
// matches [eventstore.ErrTooLarge].
type TooLargeError struct {
	Stream string
	Size   int // of the item, in bytes
}

// Error returns the size, the limit, and what to do.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the events for %q need %d bytes, but DynamoDB allows %d per append: append fewer events at once, "+
		"or store large data elsewhere and put a reference in the event", e.Stream, e.Size, MaxItemSize)
}

// Is makes errors.Is(err, eventstore.ErrTooLarge) true.
func (e *TooLargeError) Is(target error) bool { return target == eventstore.ErrTooLarge }
