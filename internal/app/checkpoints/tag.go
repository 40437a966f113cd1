package checkpoints

import (
	"strings"

	"github.com/goeventstore/eventstore"
)

// SplitTag returns a stored checkpoint without its tag, and the tag, which may be empty.
func SplitTag(stored eventstore.Checkpoint) (at eventstore.Checkpoint, tag string) {
	rest, tag, hasTag := strings.Cut(stored.String(), tagWord)
	if hasTag {
		_ = stored.UnmarshalText([]byte(rest)) // it comes from String
	}
	return stored, tag
}

// WithTag replaces the tag of a checkpoint. The tag must be printable ASCII, and not be empty.
func WithTag(at eventstore.Checkpoint, tag string) eventstore.Checkpoint {
	at, _ = SplitTag(at)
	_ = at.UnmarshalText([]byte(at.String() + tagWord + tag))
	return at
}
