package persistent

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/linked"
	"github.com/goeventstore/eventstore/messages"
)

// Message is an event that the group has sent to this client. Call Ack when it is processed, or Nack or RetryAfter to
// give it back, within the MessageTimeout of the group. A Message belongs to the caller and shares memory with others;
// see ResolvedEvent.Clone.
type Message struct {
	eventstore.ResolvedEvent // Event is nil for a link whose target cannot be read

	// Retries is how often the message was delivered before. Servers before 4.1 do not report it. Servers from 4.1 to
	// 20.10.1 report 1 for a message that they deliver again after a lost connection.
	Retries int

	membership *membership   // that delivered the message
	id         uuid.UUID     // for acknowledgements: the ID of the event, or of the link if there is one
	received   time.Duration // since the epoch of the subscription

	// Guarded by the subscription's mu:
	answered bool // acknowledged or given back
	inWindow linked.Link[Message]
}

// membership is the time from one confirmation of the server to the loss of its connection.
type membership struct{ sub *Subscription }

// Ack acknowledges the message: it is processed. It does the same as Subscription.Ack.
func (m *Message) Ack(ctx context.Context) error {
	s, err := m.subscription()
	if err != nil {
		return err
	}
	return s.Ack(ctx, m)
}

// Nack gives the message back. It does the same as Subscription.Nack.
func (m *Message) Nack(ctx context.Context, a Action, reason string) error {
	s, err := m.subscription()
	if err != nil {
		return err
	}
	return s.Nack(ctx, a, reason, m)
}

// RetryAfter gives the message back after d, to be delivered again. It does the same as Subscription.RetryAfter.
func (m *Message) RetryAfter(ctx context.Context, d time.Duration, reason string) error {
	s, err := m.subscription()
	if err != nil {
		return err
	}
	return s.RetryAfter(ctx, d, reason, m)
}

func (m *Message) subscription() (*Subscription, error) {
	if m == nil || m.membership == nil {
		return nil, argument("cannot acknowledge or give back this Message: it does not come from Recv, Messages or Run")
	}
	return m.membership.sub, nil
}

// Action says what the server does with a message that is given back.
type Action int

// The actions of Nack.
const (
	// ActionPark moves the message to the parked messages of the group, where it stays until they are replayed.
	ActionPark = Action(messages.NakPark)
	// ActionRetry delivers the message again at once, or parks it after as many retries as the group allows.
	ActionRetry = Action(messages.NakRetry)
	// ActionSkip counts the message as processed.
	ActionSkip = Action(messages.NakSkip)
	// ActionStop does the same as ActionSkip: the protocol has this action, but servers do not stop.
	ActionStop = Action(messages.NakStop)
)

// Older names of the same constants.
const (
	// Park is ActionPark.
	//
	// Deprecated: use ActionPark.
	Park = ActionPark
	// Retry is ActionRetry.
	//
	// Deprecated: use ActionRetry.
	Retry = ActionRetry
	// Skip is ActionSkip.
	//
	// Deprecated: use ActionSkip.
	Skip = ActionSkip
	// Stop is ActionStop.
	//
	// Deprecated: use ActionSkip, which does the same.
	Stop = ActionStop
)

// String returns the name of the constant without its prefix: "Park".
func (a Action) String() string { return messages.NakAction(a).String() }

// window lists the messages that the server counts as in flight for this client, as far as the client knows, the oldest
// first. When the server sends more than the window has room for, it has taken back the oldest message, because its
// timeout has passed.
type window struct {
	messages linked.List[Message]
	n        int
}

func (w *window) add(m *Message, limit int) {
	if w.n == limit {
		w.remove(w.messages.First())
	}
	w.messages.Add(m, &m.inWindow)
	w.n++
}

// remove takes m out of the window if it is in it.
func (w *window) remove(m *Message) {
	if w.messages.Remove(&m.inWindow) {
		w.n--
	}
}

func (w *window) clear() {
	for w.n > 0 {
		w.remove(w.messages.First())
	}
}
