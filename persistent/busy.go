package persistent

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// While all handlers of Run are busy, nothing calls Recv. This file lets Run end then too.

// handlerTime returns how long a handler is expected to need at most for one message.
func (s *Subscription) handlerTime() time.Duration {
	if timeout := s.messageTimeout(); timeout < longestTimeout {
		return timeout
	}
	return defaultMessageTimeout
}

// awaitEnd waits until the subscription has ended or the client is closed, gives the handlers time to finish, and then
// returns why the subscription has ended. It returns nil if ctx is done first.
func (s *Subscription) awaitEnd(ctx context.Context) error {
	open, cancel := s.untilClosed(ctx)
	defer cancel()

	for range s.client.Watch(open) { // the loop also ends when the client is closed
	}

	if isOver := pause.For(ctx, s.handlerTime()) == nil; !isOver {
		return nil
	}
	return s.end(ctx, eventstore.ErrClosed)
}

// endIfDeleted ends the subscription if all handlers are overdue and the group no longer exists. The server says that
// only in reply to a join. A join would take the messages away from the handlers, so it first looks the group up.
// It reports whether the user may do that.
func (s *Subscription) endIfDeleted(ctx context.Context) (mayLookUp bool) {
	s.mu.Lock()
	isOverdue := s.err == nil && s.stall.idle(time.Now()) >= s.handlerTime()
	s.mu.Unlock()
	if !isOverdue {
		return true
	}

	select {
	case s.recvLock <- struct{}{}:
		defer func() { <-s.recvLock }()
	default:
		return true // a handler is idle, and its Recv notices the deletion
	}

	lookup, cancel := lookupContext(ctx)
	defer cancel()

	g, err := groupconfig.Current(lookup, s.client, s.stream, s.group, s.opts...)
	isMissing := g == nil && err == nil
	if !isMissing || !s.recoverFrom(errDropped) {
		return !errors.Is(err, eventstore.ErrAccessDenied)
	}

	if err := s.stepJoin(lookup); errors.Is(err, ErrGroupNotFound) {
		_ = s.end(ctx, err)
	}
	return true
}
