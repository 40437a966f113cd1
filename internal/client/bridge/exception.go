package bridge

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// expectedExceptions counts the bogus errors that we still expect because of a server bug. After a node has ended a
// call of appends with "not leader", it fails the next gRPC call on that connection with "unhandled exception". The
// count lets us tell that from a real error. See docs/maintainers/grpc.md, "The exception after a refused append".
type expectedExceptions struct{ count atomic.Int64 }

// errAfterRejection is the error for a gRPC call that hit a known server bug. After refusing an append with "not
// leader", the server reports a bogus failure for the next call. It may have executed that call anyway.
var errAfterRejection = rpc.NewStatus(rpc.Aborted, "the node has failed the call after it had refused an append")

func (e *expectedExceptions) add() { e.count.Add(1) }

// take decrements the count of expected errors and returns true, or returns false if the count is already zero.
func (e *expectedExceptions) take() bool {
	for count := e.count.Load(); count > 0; count = e.count.Load() {
		if e.count.CompareAndSwap(count, count-1) {
			return true
		}
	}
	return false
}
