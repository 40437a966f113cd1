package tcpext

import (
	"bytes"
	"encoding/binary"

	"github.com/goeventstore/eventstore/messages"
)

// Chained is an append that belongs to a chain, which is an ordered series of appends. The bridge stores the appends of
// a chain in order, even across streams, and sends no more of them after a failure.
type Chained struct {
	*messages.Append
	Chain uint64 // identifies the chain on its connection; not 0
}

// chainKey is the prefix that marks an encoded append as part of an ordered series (a chain). The chain's ID follows.
var chainKey = []byte{0xa1, 0x06} // protobuf tag: field 100, fixed64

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
