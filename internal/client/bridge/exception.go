package bridge

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// expectedExceptions counts the spurious errors that the node may still send. After a node fails a BatchAppend call
// with "not leader", it fails the next call on that connection with an unhandled exception, which says nothing about
// that call's request. See docs/maintainers/grpc.md, "The exception after a refused append".
type expectedExceptions struct{ count atomic.Int64 }

// errAfterRejection replaces a spurious exception. It means "outcome unknown": the node may have carried out the call.
var errAfterRejection = rpc.NewStatus(rpc.Aborted, "the node has failed the call after it had refused an append")

func (e *expectedExceptions) add() { e.count.Add(1) }

// take reports whether we are expecting a spurious exception, and if so decrements the count.
func (e *expectedExceptions) take() bool {
	for count := e.count.Load(); count > 0; count = e.count.Load() {
		if e.count.CompareAndSwap(count, count-1) {
			return true
		}
	}
	return false
}
