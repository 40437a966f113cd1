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

// parked is what one side has of the stream with the parked messages of a group.
type parked struct {
	streamcopy.State

	messages []*message // those that a replay would deliver
	changes  int        // counts the changes of the messages and the metadata
}

// message is a parked message, which is a link.
type message struct {
	eventstore.EventData

	number  int64
	created time.Time
	raw     *rawLink // for a link into the stream of a projection
}

// rawLink is a link into the stream of a projection, where the target has other numbers. A group parks such links if it does
// not resolve them.
type rawLink struct {
	stream string
	number int64
	to     *ParkedLink // nil if it is not known
	copied []byte      // the data of the message in the sink, or nil if they are not known yet
}

// ParkedLink is the projection's link that a parked message points to. It is empty if the source no longer has the
// link.
type ParkedLink struct {
	Data     string `json:"data,omitempty"`
	Metadata string `json:"metadata,omitempty"`
}

func newParked() *parked { return &parked{State: streamcopy.NoStream} }

// add records the next event of the stream or of its metadata.
func (k *parked) add(e *eventstore.Event, isMetadata bool) {
	k.changes++
	if !isMetadata && !streamcopy.IsTombstone(e) {
		k.messages = k.messages[:k.find(e.Number)] // $all can have the rest of a cut append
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
		ID: e.ID, Type: strings.Clone(e.Type), JSON: e.JSON, Data: bytes.Clone(e.Data), Metadata: bytes.Clone(e.Metadata),
	}
	if stream, number, ok := parseLink(e.Type, e.Data); ok && scope.KindOf(stream).Treatment == scope.Projected && number != nowhere {
		m.raw = &rawLink{stream: stream, number: number}
	}
	return m
}

// find returns how many messages are before a number.
func (k *parked) find(number int64) int {
	return sort.Search(len(k.messages), func(i int) bool { return k.messages[i].number >= number })
}

// hide drops the messages before a number.
func (k *parked) hide(number int64) {
	if n := k.find(number); n > 0 {
		clear(k.messages[:n])
		k.messages, k.changes = k.messages[n:], k.changes+1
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

// firstNumber returns the number of the first message, or of the next one if there is none.
func (k *parked) firstNumber() int64 {
	if len(k.messages) > 0 {
		return k.messages[0].number
	}
	return k.Last + 1
}

// metadataBefore returns the metadata for a copy of the stream whose first message has a number.
func (k *parked) metadataBefore(first int64) []byte {
	if streamcopy.RulesOf(k.Metadata).TruncateBefore == first {
		return k.Metadata
	}
	return streammeta.WithTruncateBefore(k.Metadata, first)
}

// read adds what a server has stored since the last call.
func (k *parked) read(ctx context.Context, s streamcopy.Server, name string) error {
	metadata, err := s.Last(ctx, streammeta.Prefix+name)
	if err != nil {
		return err
	}
	if e := metadata.Event; e != nil && e.Version() != k.Version {
		k.Soft = false // the last event is the truth
		k.add(e, true)
	}
	_, err = newCursor(s, name, eventstore.At(k.Last+1)).each(ctx, func(e *entry) bool {
		k.add(e.Event, false)
		return true
	})
	if truncated := streamcopy.RulesOf(k.Metadata).TruncateBefore; err == nil && !k.Soft && truncated > k.Last+1 {
		var page eventstore.Page
		page, err = s.Page(ctx, name, eventstore.End, 1, eventstore.Backward())
		k.Last = max(k.Last, min(page.Last, truncated-1))
	}
	return err
}
