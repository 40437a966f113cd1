package persistent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// This file has the two ways into the state ended: Close, and a permanent error.

// closeTimeout is how long Close waits for the server to receive the last acks and nacks.
const closeTimeout = 2 * time.Second

// Close leaves the group, after which the server redelivers all unacknowledged messages to other workers. It first
// sends the pending acks and delayed nacks, and waits up to 2 s for the server to receive them. An error means that
// they may have been lost, in which case their messages are redelivered too.
//
// Over gRPC, the server has 50 ms to read an ack that is sent right before Close. A slower server delivers the message
// again.
//
// A blocked Recv returns [eventstore.ErrClosed]. Close does not wait for the handlers of [Subscription.Run], which
// cancels them. Calling Close again has no effect.
func (s *Subscription) Close() error {
	s.mu.Lock()
	if s.err == nil {
		s.err = s.wrap("receive", eventstore.ErrClosed)
		s.endedByClose = true
	}

	// Unlike leave, send the answers that still wait.
	s.stopAckTimer()
	s.sendAllDelayed()
	err := s.sendAcks()

	exchange := s.exchange
	hasSentAnswers := exchange != nil && s.membership.hasSentAnswers
	hasLeftToResize := s.sizing.phase() == resizeLeft

	s.exchange = nil
	s.sizing.enterPhase(resizeNone)
	s.taken.clear()
	s.stats.Stale += int64(s.acks.discard())
	s.endLifetime()
	s.advanceUnlockFlush()
	s.timers.Wait()

	switch {
	case hasLeftToResize: // the resize has sent the last acks
		err = s.waitForServer()
	case exchange == nil:
		return nil
	case err == nil && hasSentAnswers:
		err = s.unsubscribe(exchange)
	}
	if exchange != nil {
		_ = exchange.Close()
	}

	if err != nil {
		return s.wrap("leave", fmt.Errorf("the last acks may be lost: %w", err))
	}
	return nil
}

// unsubscribe tells the server to send no more messages, and waits until it has received all earlier requests.
func (s *Subscription) unsubscribe(exchange *transport.Exchange) error {
	err := exchange.Send(context.Background(), messages.Raw(messages.UnsubscribeFromStream, nil))
	if err != nil {
		return cmp.Or(exchange.Err(), err)
	}

	err = s.waitForServer()
	return cmp.Or(exchange.Err(), err) // the ping may have used another connection
}

// waitForServer returns when the server has received everything that was sent. The server handles requests in order, so
// the reply to a later request proves it.
func (s *Subscription) waitForServer() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()

	_, err := s.client.Call(ctx, transport.Probe{})
	if errors.Is(err, eventstore.ErrNotAuthenticated) {
		return nil // this is a reply, too
	}
	return err
}

// end ends the subscription with err, unless it has ended already, and returns why it has ended. It logs the end,
// because programs often call Run in a goroutine and drop its result.
func (s *Subscription) end(ctx context.Context, err error) error {
	s.mu.Lock()
	endsNow := s.err == nil
	if endsNow {
		s.err = s.wrap("receive", err)
		s.leave()
		s.endLifetime()
	}
	endErr := s.err
	s.mu.Unlock()

	if endsNow && !errors.Is(err, eventstore.ErrClosed) {
		s.logger().ErrorContext(ctx, "a persistent subscription has ended", slog.Any("err", err))
	}
	return endErr
}

// endError returns why the subscription has ended, or nil if it has not.
func (s *Subscription) endError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// untilClosed returns a context that is done when ctx is done or the subscription has ended.
func (s *Subscription) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.lifetime, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
