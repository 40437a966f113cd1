package history

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// Stores have these strings, so they must always be understood.
func TestTheTextsOfIDs(t *testing.T) {
	const a, b = "0b1c2d3e-0000-4000-8000-00000000000a", "0b1c2d3e-0000-4000-8000-00000000000b"
	id, target := uuid.MustParse(a), uuid.MustParse(b)
	at := eventstore.Position{Commit: 70, Prepare: 70}
	for text, p := range map[string]Point{
		"after 41,at 41," + a:                      {eventstore.After(41), Fingerprint{At: eventstore.At(41), ID: id}},
		"after 41,at 41," + a + "," + b + ",large": {eventstore.After(41), Fingerprint{At: eventstore.At(41), ID: id, Target: target, IsLarge: true}},
		"at C:90/P:0,at C:70/P:50," + a: {
			eventstore.AtPosition(eventstore.Position{Commit: 90}), Fingerprint{At: eventstore.AtPosition(eventstore.Position{Commit: 70, Prepare: 50}), ID: id},
		},
		"after 41,at 41," + a + "," + b + ",3:-1": {eventstore.After(41), Fingerprint{At: eventstore.At(41), ID: id, Target: target, Projection: 3, Epoch: -1}},
		"after C:70/P:70,at C:70/P:70," + a + ",ms=1798000000123": {
			eventstore.AfterPosition(at), Fingerprint{At: eventstore.AtPosition(at), ID: id, Created: 1798000000123},
		},
		"": {Checkpoint: eventstore.After(41)},
	} {
		require.Equal(t, text, p.ID())
		require.Equal(t, p, Parse(p.Checkpoint, text))
		require.Equal(t, p, Parse(p.Checkpoint, text+",a later field"))
	}
	for _, text := range []string{
		"after 40,at 40," + a, "after 41,at 42," + a, "after 41,start," + a, "after 41,after 40," + a, "after 41,at C:1/P:1," + a, "after 41,at 41,x", "after 41",
	} {
		require.Equal(t, Point{Checkpoint: eventstore.After(41)}, Parse(eventstore.After(41), text), text)
	}
}
