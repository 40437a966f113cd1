// Package eventtime keeps in an event's metadata the time with which its writer has applied it to a state.
package eventtime

import (
	"bytes"
	"time"
)

// Key is the metadata key.
const Key = "eventsrcTime"

// In returns the time in metadata that this library has encoded. After an append to several streams, the server has
// encoded it anew, with spaces.
func In(metadata []byte) (t time.Time, found bool) {
	_, rest, found := bytes.Cut(metadata, []byte(`"`+Key+`":`))
	text, _, _ := bytes.Cut(bytes.TrimLeft(rest, ` "`), []byte(`"`))
	return t, found && t.UnmarshalText(text) == nil
}
