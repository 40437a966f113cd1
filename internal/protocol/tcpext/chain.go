package tcpext

import (
	"bytes"
	"encoding/binary"

	"github.com/goeventstore/eventstore/messages"
)

// Chained is an append of a chain. The bridge stores the appends of a chain in order, even across streams, and sends
// none after one has failed.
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

// ChainOf returns the chain of an encoded append, or 0 if it belongs to none.
func ChainOf(body []byte) uint64 {
	if rest, ok := bytes.CutPrefix(body, chainKey); ok && len(rest) >= 8 {
		return binary.LittleEndian.Uint64(rest)
	}
	return 0
}
