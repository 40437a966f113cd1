package bridge

import (
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

// expectedExceptions counts the spurious errors that the node may still send. After a node fails a BatchAppend call
// with "not leader", it fails the next call on that connection with an unhandled exception, which says nothing about
// that call's request. See docs/maintainers/grpc.md, "The exception after a refused append".
type expectedExceptions struct{ count atomic.Int64 }

// errAfterRejection means "outcome unknown". After rejecting an append as "not leader", a node fails the next gRPC call
// with a spurious exception. It may still have carried out that call, so we report this error instead.
var errAfterRejection = rpc.NewStatus(rpc.Aborted, "the node has failed the call after it had refused an append")

func (e *expectedExceptions) add() { e.count.Add(1) }

// take reports whether we are expecting a spurious "unhandled exception" error, and if so decrements the count. A node
// sends one such error after each append call that it fails with "not leader".
func (e *expectedExceptions) take() bool {
	for count := e.count.Load(); count > 0; count = e.count.Load() {
		if e.count.CompareAndSwap(count, count-1) {
			return true
		}
	}
	return false
}
