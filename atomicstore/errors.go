package atomicstore

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

var (
	// ErrValidationTimeout says that a validation took longer than Config.Timeout. Nothing was stored.
	ErrValidationTimeout = errors.New("validation timeout")
	// ErrQueueFull says that Config.Queue requests wait for the scope. Nothing was stored. It also matches
	// eventstore.ErrQueueFull, so that eventstore.Retryable is true.
	ErrQueueFull error = queueFullError{}
	// ErrTruncated says that the first events of a scope were deleted, so that a validation would get only a part of the
	// past. Nothing was stored. See Config.AllowTruncated.
	ErrTruncated = engine.ErrTruncated
)

type queueFullError struct{}

func (queueFullError) Error() string { return "too many requests for the scope" }

func (queueFullError) Is(target error) bool { return target == eventstore.ErrQueueFull }

// errClosed is the cause of the contexts that Close ends.
var errClosed = fmt.Errorf("the atomic store is closed: %w", eventstore.ErrClosed)

func (cfg *Config[E]) invalid(format string, args ...any) error {
	return fmt.Errorf("atomic store %q: %w: %s", cfg.Category, eventstore.ErrArgument, fmt.Sprintf(format, args...))
}
