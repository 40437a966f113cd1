package chief

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sony/gobreaker/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// BreakerConfig configures a circuit breaker. Zero or negative values select the defaults.
type BreakerConfig struct {
	// Failures is the number of consecutive failures that opens the breaker. Default: 5.
	Failures int
	// CallTimeout limits the duration of a call. Keep it below Config.Timeout: if the whole request times out first,
	// the breaker cannot tell what was slow and does not count the call. Default: 3 s.
	CallTimeout time.Duration
	// Reset is how long the breaker stays open before it lets one trial call through. Default: 1 min.
	Reset time.Duration
}

// WithBreaker wraps w in a circuit breaker. When w is repeatedly unreachable or too slow, commands fail immediately
// with UNAVAILABLE for a while, which gives it time to recover. A response from the writer does not count as a failure,
// even if it rejects the command, unless its code is UNAVAILABLE or DEADLINE_EXCEEDED.
func WithBreaker(w Writer, cfg BreakerConfig) Writer {
	return &breakerWriter{writer: w, breaker: NewBreaker(cfg)}
}

// Breaker is a circuit breaker for calls of any kind. Its methods are safe for concurrent use.
type Breaker struct {
	cfg     BreakerConfig
	breaker *gobreaker.TwoStepCircuitBreaker[any]
}

// NewBreaker returns a circuit breaker that is closed, so it lets calls through.
func NewBreaker(cfg BreakerConfig) *Breaker {
	if cfg.Failures <= 0 {
		cfg.Failures = 5
	}
	if cfg.CallTimeout <= 0 {
		cfg.CallTimeout = 3 * time.Second
	}
	if cfg.Reset <= 0 {
		cfg.Reset = time.Minute
	}

	return &Breaker{cfg: cfg, breaker: gobreaker.NewTwoStepCircuitBreaker[any](gobreaker.Settings{
		Timeout:     cfg.Reset,
		ReadyToTrip: func(c gobreaker.Counts) bool { return int64(c.ConsecutiveFailures) >= int64(cfg.Failures) },
		IsExcluded:  func(err error) bool { return errors.Is(err, errNotCounted) },
	})}
}

type breakerWriter struct {
	writer  Writer
	breaker *Breaker
}

// errNotCounted tells the circuit breaker to count a call as neither a success nor a failure. It is used when the
// outcome says nothing about the callee's health, such as after the caller has canceled.
var errNotCounted = errors.New("the request has ended")

func (b *breakerWriter) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) (events []*anypb.Any, err error) {
	err = b.breaker.Do(ctx, func(ctx context.Context) error {
		events, err = b.writer.HandleCommand(ctx, command, state, meta)
		return err
	})
	return events, err
}

func (b *breakerWriter) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (next *anypb.Any, err error) {
	err = b.breaker.Do(ctx, func(ctx context.Context) error {
		next, err = b.writer.HandleEvent(ctx, event, state, meta)
		return err
	})
	return next, err
}

// ErrBreakerOpen matches the error that [Breaker.Do] returns instead of making a call. That error has the gRPC code
// UNAVAILABLE.
var ErrBreakerOpen = errors.New("the circuit breaker is open")

type openError struct{ err error }

func (e openError) Error() string { return e.err.Error() }

func (e openError) GRPCStatus() *status.Status { return status.Convert(e.err) }

func (openError) Is(target error) bool { return target == ErrBreakerOpen }

// Do calls do unless the breaker is open. The context passed to do expires after BreakerConfig.CallTimeout.
func (b *Breaker) Do(ctx context.Context, do func(context.Context) error) error {
	done, err := b.breaker.Allow()
	if err != nil {
		return openError{failure(codes.Unavailable, ReasonNotStored, fmt.Sprintf("the circuit breaker is open for up to %v because recent calls failed", b.cfg.Reset))}
	}

	result := errNotCounted // stays in place if do panics
	defer func() { done(result) }()

	limited, cancel := context.WithTimeout(ctx, b.cfg.CallTimeout)
	defer cancel()
	err = do(limited)

	code := status.Code(err)
	switch {
	case ctx.Err() != nil:
	case code == codes.Unavailable, code == codes.DeadlineExceeded, errors.Is(err, context.DeadlineExceeded):
		result = err
	default:
		result = nil
	}
	return err
}
