package bridge

import (
	"errors"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// The appends of a chain must be stored in their order, also between streams. They have calls of their own, and after a
// call with a failed append the bridge sends none of them any more.

// chainOf returns the chain of an append, or 0.
func (b *Bridge) chainOf(body []byte) uint64 {
	if !b.cfg.OwnClient {
		return 0
	}
	return tcpext.ChainOf(body)
}

var errChainBroken = errors.New("an earlier append in the chain failed")
