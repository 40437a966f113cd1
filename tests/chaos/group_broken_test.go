package chaos_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
)

// brokenConsumer is the base of the broken consumers. On its own it does nothing wrong.
type brokenConsumer struct {
	groupConsumer
	n int
}

func (m *brokenConsumer) isNth(n int) bool {
	m.n++
	return m.n%n == 0
}

// dropsAcks does not send every ninth ack.
type dropsAcks struct {
	brokenConsumer
	mu        sync.Mutex // guards the field below and the count
	forgotten map[*persistent.Message]bool
}

func (m *dropsAcks) Ack(ctx context.Context, all ...*persistent.Message) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.forgotten[all[0]] {
		return persistent.ErrStale
	}
	if m.isNth(9) {
		m.forgotten[all[0]] = true
		return nil
	}
	return m.groupConsumer.Ack(ctx, all...)
}

// acksEarly acknowledges every ninth message before the worker has handled it.
type acksEarly struct{ brokenConsumer }

func (m *acksEarly) Recv(ctx context.Context) (*persistent.Message, error) {
	got, err := m.groupConsumer.Recv(ctx)
	if err == nil && m.isNth(9) {
		_ = m.Ack(ctx, got)
	}
	return got, err
}

// dropsMessages skips every ninth message.
type dropsMessages struct{ brokenConsumer }

func (m *dropsMessages) Recv(ctx context.Context) (*persistent.Message, error) {
	if m.isNth(9) {
		if _, err := m.groupConsumer.Recv(ctx); err != nil {
			return nil, err
		}
	}
	return m.groupConsumer.Recv(ctx)
}

// skipsInsteadOfPark skips a message that the worker wants to park.
type skipsInsteadOfPark struct{ brokenConsumer }

func (m *skipsInsteadOfPark) Nack(ctx context.Context, a persistent.Action, reason string, all ...*persistent.Message) error {
	if a == persistent.ActionPark {
		a = persistent.ActionSkip
	}
	return m.groupConsumer.Nack(ctx, a, reason, all...)
}

func joinBroken(wrap func(brokenConsumer) groupConsumer) joiner {
	return func(ctx context.Context, c *eventstore.Client, cfg persistent.Config) (groupConsumer, error) {
		g, err := persistent.Join(ctx, c, cfg)
		if err != nil {
			return nil, err
		}
		return wrap(brokenConsumer{groupConsumer: g}), nil
	}
}

// The checker must find the mistakes of broken consumers, with the same plans that the real client passes.
func TestABrokenMemberIsCaught(t *testing.T) {
	for name, tt := range map[string]struct {
		join joiner
		want string
	}{
		"does not send some acks": {joinBroken(func(m brokenConsumer) groupConsumer {
			return &dropsAcks{brokenConsumer: m, forgotten: make(map[*persistent.Message]bool)}
		}), "was never sent"},
		"acks before the message is handled": {joinBroken(func(m brokenConsumer) groupConsumer { return &acksEarly{m} }), "the worker has not given this response"},
		"loses messages":                     {joinBroken(func(m brokenConsumer) groupConsumer { return &dropsMessages{m} }), "returned the message"},
		"skips instead of parking":           {joinBroken(func(m brokenConsumer) groupConsumer { return &skipsInsteadOfPark{m} }), "the worker has not given this response"},
	} {
		t.Run(name, func(t *testing.T) {
			requireMistakeFound(t, tt.want, func() frameFilter { return nil }, tt.join)
		})
	}
}

// The checker must find the mistakes of a broken server, with the same plans that the embedded server passes.
func TestABrokenGroupIsCaught(t *testing.T) {
	testenv.FullLaneOnly(t)
	for name, tt := range map[string]struct {
		frameFilter func() frameFilter
		want        string
	}{
		"ignores some acks": {toServer(messages.PersistentSubscriptionAckEvents, 5, func([]byte) []byte { return nil }), "delivered"},
		"skips instead of retrying": {toServer(messages.PersistentSubscriptionNakEvents, 1, func(b []byte) []byte {
			return rewrite(b, func(m *pb.PersistentSubscriptionNakEvents) {
				if m.GetAction() == pb.PersistentSubscriptionNakEvents_Retry {
					m.Action = pb.PersistentSubscriptionNakEvents_Skip.Enum()
				}
			})
		}), "event"},
		"skips instead of parking": {toServer(messages.PersistentSubscriptionNakEvents, 1, func(b []byte) []byte {
			return rewrite(b, func(m *pb.PersistentSubscriptionNakEvents) {
				if m.GetAction() == pb.PersistentSubscriptionNakEvents_Park {
					m.Action = pb.PersistentSubscriptionNakEvents_Skip.Enum()
				}
			})
		}), "expected it to be parked"},
		"exceeds the window": {toServer(messages.ConnectToPersistentSubscription, 1, func(b []byte) []byte {
			return rewrite(b, func(m *pb.ConnectToPersistentSubscription) {
				m.AllowedInFlightMessages = new(m.GetAllowedInFlightMessages() + 1)
			})
		}), "its window is"},
		"sends a message twice": {fromServer(20, func(b []byte) [][]byte { return [][]byte{b, b} }), "the previous delivery was"},
		"loses messages":        {fromServer(20, func([]byte) [][]byte { return nil }), ""},
		"does not count retries": {fromServer(1, func(b []byte) [][]byte {
			return [][]byte{rewriteFrame(b, func(m *pb.PersistentSubscriptionStreamEventAppeared) { m.RetryCount = proto.Int32(0) })}
		}), "delivered with 0 retries"},
		"counts retries twice": {fromServer(1, func(b []byte) [][]byte {
			return [][]byte{rewriteFrame(b, func(m *pb.PersistentSubscriptionStreamEventAppeared) {
				m.RetryCount = new(2 * m.GetRetryCount())
			})}
		}), "delivered with 2 retries"},
		"RoundRobin prefers one consumer":     {replaceStrategy(persistent.StrategyRoundRobin, persistent.StrategyDispatchToSingle), "both have room"},
		"DispatchToSingle alternates":         {replaceStrategy(persistent.StrategyDispatchToSingle, persistent.StrategyRoundRobin), "room"},
		"Pinned alternates":                   {replaceStrategy(persistent.StrategyPinned, persistent.StrategyRoundRobin), "went from"},
		"PinnedByCorrelation uses the stream": {replaceStrategy(persistent.StrategyPinnedByCorrelation, persistent.StrategyPinned), "went from"},
	} {
		t.Run(name, func(t *testing.T) { requireMistakeFound(t, tt.want, tt.frameFilter, joinReal) })
	}
}

// A consumer with a window of 1 acknowledges its message, and also one that has timed out earlier. The first ack frees the
// slot, so the server delivers the old message again. The second ack then frees the slot once more.
func TestTheCheckerAcceptsAnAckThatIsHandledAfterADelivery(t *testing.T) {
	m := &consumer{window: 1, endedAt: never}
	current, old, next := uuid.New(), uuid.New(), uuid.New()
	ack := func(id uuid.UUID) logEntry { return logEntry{kind: entryResponse, m: m, id: id, response: acked} }
	delivery := func(id uuid.UUID) logEntry { return logEntry{kind: entryDelivery, m: m, id: id} }
	check := func(instants ...[]logEntry) string {
		l := newPeriod(&groupRun{}, periodStart{settings: persistent.Settings{MessageTimeout: persistent.Never}})
		s := newSlots(l)
		for _, instant := range instants {
			for _, e := range instant {
				if e.kind == entryDelivery {
					s.addDelivery(e)
				} else {
					s.addResponse(e)
				}
			}
			s.freeSlots(instant)
		}
		return l.wrong
	}
	first, acks, later := []logEntry{delivery(current)}, []logEntry{ack(current), ack(old)}, []logEntry{delivery(old), delivery(next)}

	require.Empty(t, check(first, slices.Concat(acks, later)))
	require.Contains(t, check(first, acks, later), "has 2 messages in flight", "the acks are from an earlier instant")
}

// requireMistakeFound runs plans until the checker finds a mistake, and compares its text.
func requireMistakeFound(t *testing.T, want string, frameFilter func() frameFilter, join joiner) {
	t.Helper()
	const plans = 40
	for seed := uint64(1); seed <= plans; seed++ {
		if wrong := newGroupPlan(seed).run(t, frameFilter(), join).check(); wrong != "" {
			require.Contains(t, wrong, want)
			first, _, _ := bytes.Cut([]byte(wrong), []byte("\n"))
			t.Logf("found with seed %d: %s", seed, first)
			return
		}
	}
	t.Fatalf("the checker found no mistake with %d plans, expected one with the text %q", plans, want)
}

const frameHeader = 4 + 18 // of a frame without credentials

// toServer changes the body of each n-th frame with this command after the wire has recorded it. If change returns
// nil, the frame is lost.
func toServer(command messages.Command, n int, change func(body []byte) []byte) func() frameFilter {
	return func() frameFilter {
		count := 0
		return func(f messages.Frame, raw []byte, fromServer bool) [][]byte {
			if fromServer || f.Command != command {
				return [][]byte{raw}
			}
			if count++; count%n != 0 {
				return [][]byte{raw}
			}
			body := change(f.Body)
			if body == nil {
				return nil
			}
			return [][]byte{withBody(raw, len(raw)-len(f.Body), body)}
		}
	}
}

// fromServer changes each n-th message that the server delivers, before the wire records it.
func fromServer(n int, change func(raw []byte) [][]byte) func() frameFilter {
	return func() frameFilter {
		count := 0
		return func(f messages.Frame, raw []byte, fromServer bool) [][]byte {
			if !fromServer || f.Command != messages.PersistentSubscriptionStreamEventAppeared {
				return [][]byte{raw}
			}
			if count++; count%n != 0 {
				return [][]byte{raw}
			}
			return change(raw)
		}
	}
}

// replaceStrategy creates groups with the strategy other instead of the requested strategy.
func replaceStrategy(of, other persistent.Strategy) func() frameFilter {
	create := toServer(messages.CreatePersistentSubscription, 1, func(b []byte) []byte {
		return rewrite(b, func(m *pb.CreatePersistentSubscription) {
			if m.GetNamedConsumerStrategy() == string(of) {
				m.NamedConsumerStrategy = new(string(other))
			}
		})
	})
	update := toServer(messages.UpdatePersistentSubscription, 1, func(b []byte) []byte {
		return rewrite(b, func(m *pb.UpdatePersistentSubscription) {
			if m.GetNamedConsumerStrategy() == string(of) {
				m.NamedConsumerStrategy = new(string(other))
			}
		})
	})
	return func() frameFilter {
		creating, updating := create(), update()
		return func(f messages.Frame, raw []byte, fromServer bool) [][]byte {
			if f.Command == messages.UpdatePersistentSubscription {
				return updating(f, raw, fromServer)
			}
			return creating(f, raw, fromServer)
		}
	}
}

func rewrite[M any, P interface {
	*M
	proto.Message
}](body []byte, change func(P)) []byte {
	m := P(new(M))
	if err := proto.Unmarshal(body, m); err != nil {
		panic(err) // cannot happen with the frames of a correct client and server
	}
	change(m)
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

func rewriteFrame[M any, P interface {
	*M
	proto.Message
}](raw []byte, change func(P)) []byte {
	return withBody(raw, frameHeader, rewrite[M, P](raw[frameHeader:], change))
}

// withBody returns the frame with another body.
func withBody(raw []byte, header int, body []byte) []byte {
	b := append(bytes.Clone(raw[:header]), body...)
	binary.LittleEndian.PutUint32(b, uint32(len(b)-4))
	return b
}
