package bridge

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/goeventstore/eventstore/messages"
)

// The appends of a chain must be stored in their order, also between streams. They have calls of their own, and after a
// call with a failed append the bridge sends none of them any more.

// Chained is an append of a chain. It needs Config.OwnClient.
type Chained struct {
	*messages.Append

	Chain uint64 // identifies the chain on its connection; not 0
}

// chainKey begins the body of such an append. It is the key of a field with the number 100 and 8 bytes.
var chainKey = []byte{0xa1, 0x06}

// AppendTo implements messages.Request.
func (m Chained) AppendTo(b []byte) ([]byte, error) {
	return m.Append.AppendTo(binary.LittleEndian.AppendUint64(append(b, chainKey...), m.Chain))
}

// chainOf returns the chain of an append, or 0.
func (b *Bridge) chainOf(body []byte) uint64 {
	if rest, ok := bytes.CutPrefix(body, chainKey); ok && b.cfg.OwnClient && len(rest) >= 8 {
		return binary.LittleEndian.Uint64(rest)
	}
	return 0
}

var errChainBroken = errors.New("an earlier append of the chain has failed")
