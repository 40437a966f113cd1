package erasure

import "github.com/goeventstore/eventstore/internal/base/jsonmember"

// Mark is the metadata key of an event that tells read models of an erasure. Its value is the ID of the person. It is a
// stored format.
const Mark = "typedErasure"

var markKey = jsonmember.NewKey(Mark)

// Marked returns the person whose erasure an event with this metadata announces, or "" for any other event.
func Marked(metadata []byte) string { return string(markKey.StringIn(metadata)) }
