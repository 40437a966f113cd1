package transfer

import (
	"bytes"
	"context"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// parked tracks the stream in which a consumer group keeps the messages that it failed to process.
type parked struct {
	streamcopy.State

	messages []*message // the messages that a replay would deliver
	changes  int        // incremented whenever the messages or the metadata change
}

// message is a parked message. Servers store it as a link to the original event.
type message struct {
	eventstore.EventData

	number  int64
	created time.Time
	raw     *rawLink // nil unless the message refers to a stream that a projection writes
}

// rawLink is a parked (dead-lettered) message's reference to an entry in a projection's stream, such as 7@$ce-order.
// The target server numbers these entries differently, so the reference must be rewritten when it is copied.
// Groups that do not resolve links park such messages.
type rawLink struct {
	stream string
	number int64
	to     *ParkedLink // the contents of the entry at this stream and number, or nil if unknown
	copied []byte      // the rewritten reference for the target server, or nil if not yet known
}

// ParkedLink is the projection's link that a parked message points to. It is empty if the source no longer has the
// link.
type ParkedLink struct {
	Data     string `json:"data,omitempty"`
	Metadata string `json:"metadata,omitempty"`
}

func newParked() *parked { return &parked{State: streamcopy.NoStream} }

// add updates the list of parked (dead-lettered) messages with the next event or metadata change of their stream.
func (k *parked) add(e *eventstore.Event, isMetadata bool) {
	k.changes++
	if !isMetadata && !streamcopy.IsTombstone(e) {
		// If e reuses an event number, drop the messages from that number on. They came from an append that failed.
		k.messages = k.messages[:k.find(e.Number)]
		if e.Type != scope.FillerType {
			k.messages = append(k.messages, newMessage(e))
		}
	}

	k.Apply(e, isMetadata)
	k.hide(k.FirstByRules())
}

func newMessage(e *eventstore.Event) *message {
	m := &message{number: e.Number, created: e.Created}
	m.EventData = eventstore.EventData{
		ID:       e.ID,
		Type:     strings.Clone(e.Type),
		JSON:     e.JSON,
		Data:     bytes.Clone(e.Data),
		Metadata: bytes.Clone(e.Metadata),
	}
	if stream, number, ok := parseLink(e.Type, e.Data); ok && scope.KindOf(stream).Treatment == scope.Projected && number != missingEventNumber {
		m.raw = &rawLink{stream: stream, number: number}
	}
	return m
}

// find returns the index of the first message whose event number is at least number, or the message count if none is.
func (k *parked) find(number int64) int {
	return sort.Search(len(k.messages), func(i int) bool { return k.messages[i].number >= number })
}

// hide drops the messages whose event numbers are below number.
func (k *parked) hide(number int64) {
	if n := k.find(number); n > 0 {
		clear(k.messages[:n])
		k.messages = k.messages[n:]
		k.changes++
	}
}

// expire drops the messages that are older than $maxAge.
func (k *parked) expire() {
	if age := streamcopy.RulesOf(k.Metadata).MaxAge; age > 0 {
		oldest := time.Unix(time.Now().Unix()-age, 0)
		if i := slices.IndexFunc(k.messages, func(m *message) bool { return !m.created.Before(oldest) }); i >= 0 {
			k.hide(k.messages[i].number)
		} else {
			k.hide(k.Last + 1)
		}
	}
}

// firstNumber returns the event number of the first message, or the stream's next event number if it has no messages.
func (k *parked) firstNumber() int64 {
	if len(k.messages) > 0 {
		return k.messages[0].number
	}
	return k.Last + 1
}

// metadataTruncatedBefore returns the stream's metadata with $tb set to first, which hides all earlier events.
func (k *parked) metadataTruncatedBefore(first int64) []byte {
	if streamcopy.RulesOf(k.Metadata).TruncateBefore == first {
		return k.Metadata
	}
	return streammeta.WithTruncateBefore(k.Metadata, first)
}

// read fetches the metadata and messages that the server has stored in the named stream since the last call.
func (k *parked) read(ctx context.Context, s streamcopy.Server, name string) error {
	metadata, err := s.Last(ctx, streammeta.Prefix+name)
	if err != nil {
		return err
	}
	if e := metadata.Event; e != nil && e.Version() != k.Version {
		k.Soft = false // we may have missed metadata changes, so forget whether the stream was soft-deleted
		k.add(e, true)
	}

	_, err = newCursor(s, name, eventstore.At(k.Last+1)).each(ctx, func(e *entry) bool {
		k.add(e.Event, false)
		return true
	})

	// Ask the server where the stream ends if it was truncated past the last event that we saw. Reads skip truncated
	// events, so k.Last may be too low.
	if truncated := streamcopy.RulesOf(k.Metadata).TruncateBefore; err == nil && !k.Soft && truncated > k.Last+1 {
		var page eventstore.Page
		page, err = s.Page(ctx, name, eventstore.End, 1, eventstore.Backward())
		k.Last = max(k.Last, min(page.Last, truncated-1))
	}
	return err
}
