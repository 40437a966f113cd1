package atomicstore

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

var (
	// ErrValidationTimeout means that a validation took longer than [Config.Timeout]. Nothing was stored.
	ErrValidationTimeout = errors.New("validation timeout")
	// ErrQueueFull means that [Config.Queue] requests are already waiting for the scope. Nothing was stored. The error
	// also matches [eventstore.ErrQueueFull], so [eventstore.Retryable] is true for it.
	ErrQueueFull error = queueFullError{}
	// ErrTruncated means that the first events of a scope were deleted, so a validation would see only part of its
	// history. Nothing was stored. See [Config.AllowTruncated].
	ErrTruncated = engine.ErrTruncated
)

type queueFullError struct{}

func (queueFullError) Error() string { return "too many requests for the scope" }

func (queueFullError) Is(target error) bool { return target == eventstore.ErrQueueFull }

// errClosed is the cause with which Close cancels running requests.
var errClosed = fmt.Errorf("the atomic store is closed: %w", eventstore.ErrClosed)

func invalid(category, format string, args ...any) error {
	return fmt.Errorf("atomic store %q: %w: %s", category, eventstore.ErrArgument, fmt.Sprintf(format, args...))
}
