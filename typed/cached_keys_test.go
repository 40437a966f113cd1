package typed_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestACachedKeyAnswersOnlyForItsOwnPerson(t *testing.T) {
	keys := typed.MemoryKeys()
	intact := sealedWith(t, keys)
	copied := *intact.Event
	copied.Data = bytes.ReplaceAll(copied.Data, []byte(`"$person":"7"`), []byte(`"$person":"8"`))
	renamed := eventstore.ResolvedEvent{Event: &copied}

	for name, order := range map[string][]eventstore.ResolvedEvent{
		"the copy first":         {renamed, intact, renamed},
		"the intact event first": {intact, renamed, intact},
	} {
		t.Run(name, func(t *testing.T) {
			events := customerEvents.Personal(typed.CachedKeys(keys, time.Hour))
			for _, e := range order {
				got, err := events.Decode(e)
				require.NoError(t, err)
				require.Equal(t, e.Event == &copied, got.Erased, "as without a cache")
			}
		})
	}
}
