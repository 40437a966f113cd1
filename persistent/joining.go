package persistent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// This file has the state joining. Its methods run with recvLock, or in join before the subscription is shared.

// membership stands for the time from one confirmation of the server until the subscription leaves the group. Each join
// allocates a new one, so that the pointer in a Message tells whether the message can still be answered.
type membership struct {
	sub *Subscription
	id  string // "stream::group", as the server spells it

	// hasSentAnswers says that an ack or nack was sent, so Close must wait until the server has it. mu guards it.
	hasSentAnswers bool
}

// stepJoin takes one step in the state joining: it finishes an interrupted backoff, or makes an attempt and waits for
// any backoff after it. An error stops the caller. Whether the step has joined the group shows only in the state.
func (s *Subscription) stepJoin(ctx context.Context) error {
	ctx, cancel := s.untilClosed(ctx)
	defer cancel()

	start := time.Now()
	defer func() { s.joiner.recordAttempt(time.Since(start)) }()

	if s.joiner.retries.IsInterrupted() { // an earlier call returned in the middle of the backoff
		return s.joiner.retries.Finish(ctx)
	}

	attempt := ctx
	if timeout, ok := s.joiner.attemptTimeout(s.cfg.StallAfter); ok {
		var cancelAttempt context.CancelFunc
		attempt, cancelAttempt = context.WithTimeout(ctx, timeout)
		defer cancelAttempt()
	}

	exchange, err := s.sendJoin(attempt)
	if err != nil {
		return s.prepareRetry(ctx, attempt, err, requestNotSent)
	}

	confirmation, err := receiveConfirmation(attempt, exchange)
	if err != nil {
		_ = exchange.Close()
		return s.prepareRetry(ctx, attempt, err, requestSent)
	}

	s.startMembership(exchange, confirmation, time.Since(start))
	return nil
}

// sendJoin opens an exchange with the request to join.
func (s *Subscription) sendJoin(ctx context.Context) (*transport.Exchange, error) {
	request := messages.Of(messages.ConnectToPersistentSubscription, &pb.ConnectToPersistentSubscription{
		SubscriptionId:          &s.cfg.Group,
		EventStreamId:           &s.cfg.Stream,
		AllowedInFlightMessages: new(int32(s.sizing.size)),
	})

	// The server sends no more than the window, but sends messages again when their timeout has passed. The exchange
	// can hold one repeat of the whole window. When more arrive, they are dropped, and the subscription joins again.
	capacity := transport.Window{
		Frames: int(min(2*int64(s.sizing.size)+16, math.MaxInt)),
		Bytes:  math.MaxInt, // the number of frames limits the bytes
	}

	return private.Session(s.client, s.cfg.CallOptions...).Open(ctx, request, capacity)
}

// receiveConfirmation receives the first reply of an exchange, which must be the confirmation.
func receiveConfirmation(
	ctx context.Context, exchange *transport.Exchange,
) (*pb.PersistentSubscriptionConfirmation, error) {
	reply, err := exchange.Recv(ctx)
	if err != nil {
		return nil, err
	}

	switch reply.Command {
	case messages.PersistentSubscriptionConfirmation:
		var confirmation pb.PersistentSubscriptionConfirmation
		if err := reply.Unmarshal(&confirmation); err != nil {
			return nil, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
		}
		return &confirmation, nil
	case messages.SubscriptionDropped:
		return nil, dropReason(reply)
	}
	return nil, fmt.Errorf("%w: the reply to ConnectToPersistentSubscription is %s",
		eventstore.ErrProtocol, reply.Command)
}

// Whether a failed attempt has opened its exchange, so that the error came in place of the confirmation.
const requestSent, requestNotSent = true, false

// prepareRetry waits until the next attempt may start, or returns the error that forbids one. attempt is the context of
// the failed attempt, which may have expired before ctx.
func (s *Subscription) prepareRetry(ctx, attempt context.Context, err error, wasSent bool) error {
	isRejoin := s.joiner.wasJoined
	isInterrupted := errors.Is(err, eventstore.ErrConnectionLost) || errors.Is(err, errDropped)

	switch {
	case errors.Is(err, ctx.Err()):
		return err
	case ctx.Err() != nil: // ctx ended just after the attempt had failed for another reason
		return pause.ContextError(ctx, err)
	case attempt.Err() != nil: // Config.StallAfter has passed
		s.reportNotJoined(err)
		return nil //nolint:nilerr // the next attempt has no timeout
	case isRejoin && errors.Is(err, ErrTooManySubscribers): // the server may still count the old connection
		s.reportNotJoined(err)
		return s.joiner.retries.Wait(ctx)
	case wasSent && isInterrupted:
		return s.joiner.retries.Wait(ctx)
	case isRejoin && s.joiner.policy.ShouldRetry(err):
		s.reportNotJoined(err)
		resubscribe.RenewCredentials(ctx, s.client, err, s.cfg.CallOptions...)
		return s.joiner.retries.Wait(ctx)
	}
	return err
}

// startMembership changes the state to joined, unless the subscription was closed during the attempt.
func (s *Subscription) startMembership(
	exchange *transport.Exchange, confirmation *pb.PersistentSubscriptionConfirmation, took time.Duration,
) {
	id := cmp.Or(confirmation.GetSubscriptionId(), s.cfg.Stream+"::"+s.cfg.Group)

	s.mu.Lock()
	if s.err != nil {
		s.mu.Unlock()
		_ = exchange.Close()
		return
	}

	isFirst := !s.joiner.wasJoined
	isResize := s.sizing.phase() == resizeLeft
	if isResize {
		s.stats.Resizes++
	} else if !isFirst {
		s.stats.Rejoins++
	}

	s.exchange = exchange
	s.membership = &membership{sub: s, id: id}
	s.stall.restart(time.Now())
	s.sizing.recordJoin(s.now(), took, isFirst)
	s.mu.Unlock()

	lastEvent := confirmation.GetLastEventNumber()
	s.decoder.setPending(0) // drop the frames of an earlier membership
	s.joiner.recordConfirmation(time.Now(), lastEvent)

	if isFirst {
		s.notify(Notice{Kind: NoticeJoined})
	} else if !isResize {
		s.notify(Notice{Kind: NoticeRejoined})
	}

	isNewlyMissing := s.joiner.checkForMissingStream(lastEvent)
	if isNewlyMissing {
		s.reportNoStream()
	}
}

// reportNotJoined sends NoticeNotJoined, at most once between two confirmations.
func (s *Subscription) reportNotJoined(err error) {
	isNew := s.joiner.recordNotJoined()
	if isNew {
		s.notify(Notice{Kind: NoticeNotJoined, Err: err})
	}
}

func (s *Subscription) reportNoStream() {
	notice := Notice{Kind: NoticeNoStream}
	if strings.HasPrefix(s.cfg.Stream, "$") { // the text of the error says which projection writes the stream
		notice.Err = &eventstore.OpError{Op: "receive", Stream: s.cfg.Stream, Err: eventstore.ErrStreamNotFound}
	}
	s.notify(notice)
}
