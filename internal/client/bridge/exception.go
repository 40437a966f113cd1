package bridge

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// expectedExceptions works around a server bug. After a node ends a BatchAppend call with "not leader", it fails the
// next gRPC call on that connection with "unhandled exception", however valid the request. This type counts how many of
// those errors are still to come. See docs/maintainers/grpc.md, "The exception after a refused append".
type expectedExceptions struct{ count atomic.Int64 }

// errAfterRejection is for a call hit by the server bug that expectedExceptions describes. It may have taken effect.
var errAfterRejection = rpc.NewStatus(rpc.Aborted, "the node has failed the call after it had refused an append")

func (e *expectedExceptions) add() { e.count.Add(1) }

// take reports whether we still expect a spurious "unhandled exception" from the node, and if so expects one fewer.
func (e *expectedExceptions) take() bool {
	for count := e.count.Load(); count > 0; count = e.count.Load() {
		if e.count.CompareAndSwap(count, count-1) {
			return true
		}
	}
	return false
}
