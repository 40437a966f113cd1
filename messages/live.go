package messages

import "github.com/goeventstore/eventstore/internal/protocol/wire"

// DecodeAppeared decodes the body of StreamEventAppeared into e.
func DecodeAppeared(b []byte, names *Names, e *ResolvedEvent) error {
	*e = ResolvedEvent{}

	f := wire.Fields{Rest: b}
	for f.Next() {
		if f.Is(1, wire.Text) {
			if err := e.Decode(f.Bytes, names); err != nil {
				return err
			}
		}
	}
	return malformed(f.Err, "StreamEventAppeared")
}

// AppendAppeared appends the body of StreamEventAppeared. event and link are encoded records, or nil.
func AppendAppeared(b []byte, event, link []byte, commit, prepare int64) []byte {
	return AppendResolved(b, 1, event, link, commit, prepare)
}
