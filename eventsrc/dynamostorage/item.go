package dynamostorage

import (
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// item is a DynamoDB item, which holds the events of one append. Every release must be able to read the items of
// earlier releases. The attribute names avoid DynamoDB's reserved words, so that expressions can contain them.
type item struct {
	Stream  string    `dynamodbav:"streamName"`
	First   int64     `dynamodbav:"firstEvent"` // the number of the first event
	Created time.Time `dynamodbav:"created"`
	Edits   int64     `dynamodbav:"edits"` // counts the updates of this item, for optimistic locking
	Events  []event   `dynamodbav:"events"`
}

// event is the stored form of an event. A deleted event keeps only its ID.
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

// event returns the event with the given number, or nil if it was deleted or is not in this DynamoDB item.
func (it *item) event(number int64) *eventstore.Event {
	if number < it.First || number > it.last() || it.Events[number-it.First].deleted() {
		return nil
	}
	e := it.Events[number-it.First]
	return &eventstore.Event{
		Stream:   it.Stream,
		Number:   number,
		ID:       e.ID,
		Type:     e.Type,
		JSON:     e.JSON,
		Data:     e.Data,
		Metadata: e.Metadata,
		Created:  it.Created,
	}
}

// isSameAppend reports whether two items hold the same event IDs at the same event numbers.
func (it *item) isSameAppend(other *item) bool {
	return it.First == other.First && slices.EqualFunc(it.Events, other.Events, func(a, b event) bool { return a.ID == b.ID })
}

// deleteBefore wipes the item's events below the given number, keeping only their IDs. It reports whether any changed.
func (it *item) deleteBefore(number int64) (changed bool) {
	// Keep the DynamoDB item even if all its events are deleted, because its primary key blocks a stale append:
	//  1. Writer A reads that the last event is number 5, and then stalls.
	//  2. Writer B appends event 6, appends event 7, and deletes event 6.
	//  3. Writer A appends its own event 6. That fails only because B's item with the key 6 still exists.
	for i := range it.Events {
		if e := &it.Events[i]; it.First+int64(i) < number && !e.deleted() {
			*e = event{ID: e.ID}
			changed = true
		}
	}
	return changed
}

// MaxItemSize is DynamoDB's maximum item size, in bytes.
const MaxItemSize = 400 << 10

// checkSize returns an error if the item is too large for DynamoDB. It may overestimate the size by a few bytes.
func (it *item) checkSize() error {
	size := len(it.Stream) + 120 // 120 bytes cover the attribute names and the small values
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
	Size   int // the size of the item, in bytes
}

// Error returns the size, the limit, and what to do.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the events for %q need %d bytes, but DynamoDB allows %d per append: append fewer events at once, "+
		"or store large data elsewhere and put a reference in the event", e.Stream, e.Size, MaxItemSize)
}

// Is makes errors.Is(err, eventstore.ErrTooLarge) true.
func (e *TooLargeError) Is(target error) bool { return target == eventstore.ErrTooLarge }
