package persistent_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// alteredLink passes what a client writes through a function.
type alteredLink struct {
	net.Conn
	inner faultnet.Dialer
	alter func([]byte) []byte
}

func altering(alter func([]byte) []byte) func(faultnet.Dialer) faultnet.Dialer {
	return func(inner faultnet.Dialer) faultnet.Dialer { return alteredLink{inner: inner, alter: alter} }
}

func (l alteredLink) Dial(ctx context.Context, network, addr string) (_ net.Conn, err error) {
	l.Conn, err = l.inner.Dial(ctx, network, addr)
	return l, err
}

func (l alteredLink) Write(b []byte) (int, error) {
	_, err := l.Conn.Write(l.alter(b))
	return len(b), err
}

// losingFirstAcks drops the acks of a client over TCP until it leaves its group.
func losingFirstAcks(lost *int) func(faultnet.Dialer) faultnet.Dialer {
	hasLeft := false
	return altering(func(b []byte) (kept []byte) {
		for len(b) > 0 {
			frame := b[:4+binary.LittleEndian.Uint32(b)]
			b = b[len(frame):]
			command := messages.Command(frame[4])
			hasLeft = hasLeft || command == messages.UnsubscribeFromStream
			if command == messages.PersistentSubscriptionAckEvents && !hasLeft {
				*lost++
			} else {
				kept = append(kept, frame...)
			}
		}
		return kept
	})
}

func TestAMessageWhoseAckAResizeLosesIsNotHandledAgain(t *testing.T) {
	inWorlds(t, []setup{tcp41, tcp2310}, func(t *testing.T, w *world) {
		lost := 0
		w.work(load{events: 20, handlers: 1, roundTrip: time.Millisecond, takes: always(4 * time.Second), link: losingFirstAcks(&lost)})
		require.Positive(t, lost)
		require.Empty(t, w.drain(w.join(persistent.Config{Stream: stream, Group: group})))
	})
}

func TestAnotherEventWithTheIDOfAnAckedOneIsHandled(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		events := make([]eventstore.EventData, 4)
		for i := range events {
			events[i] = eventstore.JSONEvent("job", i)
			events[i].ID[0] = byte(1 + i%3)
		}
		sub, calls := w.createAndJoin(persistent.Config{Stream: stream}), 0
		_, err := w.client.Append(t.Context(), stream, eventstore.NoStream, events[:1])
		require.NoError(t, err)
		require.NoError(t, take(t, sub, 0)[0].Ack(t.Context()))
		time.Sleep(time.Second)
		_, err = w.client.Append(t.Context(), stream, eventstore.Any, events[1:])
		require.NoError(t, err)
		w.runFor(sub, time.Minute, 1, func(*persistent.Message) error {
			calls++
			time.Sleep(4 * time.Second)
			return nil
		})
		require.Equal(t, 3, calls)
	})
}

// After a stall, everything that was written meanwhile arrives at once.
func TestResizesOnALinkThatStallsRepeatNothing(t *testing.T) {
	for seed := range uint64(testenv.ByLane(3, 20)) {
		inWorlds(t, bothProtocols, func(_ *testing.T, w *world) {
			stalling := altering(func(b []byte) []byte {
				if rand.New(rand.NewPCG(seed, uint64(time.Now().UnixNano()))).IntN(4) == 0 {
					time.Sleep(180 * time.Millisecond)
				}
				return b
			})
			w.work(load{events: 1000, handlers: 4, workers: 3, roundTrip: 20 * time.Millisecond, link: stalling, takes: always(5 * time.Millisecond)})
		})
	}
}

func TestAResizeKeepsExplicitDelaysAndTwoRetries(t *testing.T) {
	twice := func(n int64) int { return int(max(2-n%20, 0)) }
	for _, delay := range testenv.ByLane([]time.Duration{time.Second, 20 * time.Second}, []time.Duration{0, time.Second, 5 * time.Second, 20 * time.Second}) {
		for _, retries := range testenv.ByLane([]int{3, 10}, []int{2, 3, 4, 5, 10}) {
			t.Run(fmt.Sprintf("delay %v, %d retries", delay, retries), func(t *testing.T) {
				inWorlds(t, testenv.ByLane(bothProtocols, everywhere), func(t *testing.T, w *world) {
					o := w.work(load{
						events: 600, handlers: 12, roundTrip: 20 * time.Millisecond, takes: always(time.Millisecond), failsFirst: twice,
						cfg: persistent.Config{RetryDelay: delay}, settings: func(s *persistent.Settings) { s.MaxRetries = retries },
					})
					failed := map[int64]time.Time{}
					for _, c := range o.calls {
						require.GreaterOrEqual(t, c.begun.Sub(failed[c.number]), delay, "event %d", c.number)
						failed[c.number] = c.ended
					}
					require.Equal(t, retries > 2, o.mostHeld > 10, "the window has grown")
				})
			})
		}
	}
}

func TestRetryAfterLastsWhileTheWindowShrinks(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.fill(10, 0)
		sub := w.createAndJoin(persistent.Config{Stream: stream})
		require.NoError(t, take(t, sub, 0)[0].RetryAfter(t.Context(), 25*time.Second, "later"))
		failed, seen := time.Now(), map[int64]time.Duration{}
		for range 10 {
			m, err := sub.Recv(t.Context())
			require.NoError(t, err)
			seen[m.Event.Number] = time.Since(failed)
			time.Sleep(4 * time.Second)
			require.NoError(t, m.Ack(t.Context()))
		}
		require.Len(t, seen, 10)
		require.GreaterOrEqual(t, seen[0], 25*time.Second)
		require.Empty(t, w.drain(sub))
	})
}
