package persistent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/invoke"
)

// NackError is returned by a handler of Run or RunEvents to say what the server does with the message. After any other
// error the message is delivered again, or parked when it has no retry left.
type NackError struct {
	Action Action        // default: ActionRetry
	Reason string        // the server stores it if the message is parked
	Delay  time.Duration // before an ActionRetry, as in RetryAfter; at most Config.MessageTimeout
}

// Error returns the action and the reason.
func (e *NackError) Error() string { return e.action().String() + ": " + e.Reason }

func (e *NackError) action() Action {
	if e.Action < ActionPark || e.Action > ActionStop {
		return ActionRetry
	}
	return e.Action
}

// PanicError is the error of a handler that panicked.
type PanicError = eventstore.PanicError

// Run calls h for each message, on as many goroutines as there are workers. When h returns nil, the message is
// acknowledged. When it returns a *NackError, the message is given back as that says. After any other error, and after
// a panic, the message is delivered again after Config.RetryDelay, or parked with the error if it has no retry left. h
// must not acknowledge the message itself or give it back. With several workers the order of the messages is lost.
//
// Run returns nil when ctx ends or Close is called, and an error when the subscription ends. ctx is also the context of
// h. Run waits for the calls of h that have begun, and sends the acknowledgements that wait. If h returns an error
// after ctx has ended, its message does not count as failed, unless the error is a *NackError: the next Recv or Run
// gets the message again, and Close leaves it to other clients.
func (s *Subscription) Run(ctx context.Context, workers int, h func(ctx context.Context, m *Message) error) error {
	switch {
	case workers < 1:
		return s.wrap("run", argument("workers must be at least 1, got %d", workers))
	case h == nil:
		return s.wrap("run", argument("the handler is nil"))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var failure error
	var once sync.Once
	var running, watching sync.WaitGroup
	for range workers {
		running.Go(func() {
			err := invoke.ErrGoexit
			defer func() {
				if err != nil {
					once.Do(func() { failure = err })
					cancel()
				}
			}()
			err = s.work(ctx, h)
		})
	}
	watching.Go(func() { s.watch(ctx) })
	running.Wait()
	cancel()
	watching.Wait()
	s.mu.Lock()
	defer s.unlock()
	_ = s.sendAcks() //nolint:contextcheck // see send. After an error of the connection the messages are delivered again.
	if s.closing {
		return nil
	}
	return failure
}

// RunEvents is Run with a handler that takes the event of the message, as the handler of a listener does. The same
// function can handle the events of a listener.New and of a persistent subscription. A *NackError that it returns is an
// ordinary error for a listener.
func (s *Subscription) RunEvents(ctx context.Context, workers int, h func(ctx context.Context, e eventstore.ResolvedEvent) error) error {
	if h == nil {
		return s.Run(ctx, workers, nil)
	}
	return s.Run(ctx, workers, func(ctx context.Context, m *Message) error { return h(ctx, m.ResolvedEvent) })
}

// watch reports a full window while all workers are busy, and none of them calls Recv.
func (s *Subscription) watch(ctx context.Context) {
	ticker := time.NewTicker(min(max(s.cfg.StallAfter/4, time.Millisecond), stillFullEvery))
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			s.reportFullWindow()
		case <-ctx.Done():
			return
		}
	}
}

func (s *Subscription) work(ctx context.Context, h func(ctx context.Context, m *Message) error) error {
	for {
		m, err := s.Recv(ctx)
		switch {
		case err == nil:
			s.handle(ctx, h, m)
		case ctx.Err() != nil && errors.Is(err, ctx.Err()):
			return nil
		default:
			return err
		}
	}
}

func (s *Subscription) handle(ctx context.Context, h func(ctx context.Context, m *Message) error, m *Message) {
	err := invoke.ErrGoexit
	defer func() { s.ackOrNack(ctx, m, err) }()
	err = invoke.Handler(func() error { return h(causation.HandlerContext(ctx, m.ResolvedEvent), m) })
}

// ackOrNack acknowledges a message or gives it back, as the error of its handler says. It ignores ErrStale: the server
// delivers the message again. An error after the end of ctx says nothing about the message.
func (s *Subscription) ackOrNack(ctx context.Context, m *Message, err error) {
	if err == nil {
		_ = s.Ack(ctx, m)
		return
	}
	var nack *NackError
	switch {
	case !errors.As(err, &nack) && ctx.Err() != nil:
		s.returnToRecv(m)
	case nack == nil:
		s.retryOrPark(ctx, m, s.cfg.RetryDelay, err.Error())
		s.notify(Notice{Kind: NoticeFailed, Err: err, Message: m})
	case nack.action() == ActionRetry && nack.Delay > 0:
		s.retryOrPark(ctx, m, nack.Delay, nack.Reason)
	case nack.action() == ActionRetry:
		s.retryOrPark(ctx, m, Never, nack.Reason)
	default:
		_ = s.Nack(ctx, nack.action(), nack.Reason, m)
	}
}
