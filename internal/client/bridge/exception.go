package bridge

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// expectedExceptions counts the calls of BatchAppend that "not leader" has ended, and that have not explained an
// exception yet. See docs/maintainers/grpc.md, "The exception after a refused append".
type expectedExceptions struct{ count atomic.Int64 }

// errAfterRefusal replaces an exception that says nothing about the request, which may have been carried out.
var errAfterRefusal = rpc.NewStatus(rpc.Aborted, "the node has failed the call after it had refused an append")

func (e *expectedExceptions) add() { e.count.Add(1) }

// take reports whether an exception is expected, and then expects one less.
func (e *expectedExceptions) take() bool {
	for count := e.count.Load(); count > 0; count = e.count.Load() {
		if e.count.CompareAndSwap(count, count-1) {
			return true
		}
	}
	return false
}
