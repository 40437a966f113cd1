package typed

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/testkit/shapes"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// registryFor is NewRegistry with JSON for a type that is made at run time. It returns nil if the type is refused.
func registryFor(t reflect.Type) *Registry[any] {
	defer func() { _ = recover() }()
	decode := func(data []byte) (any, error) {
		v := reflect.New(t)
		err := json.Unmarshal(data, v.Interface())
		return v.Elem().Interface(), err
	}
	return NewRegistry[any](Type{
		name: "e", goType: t, isJSON: true, personal: personalFields(t), decode: decode,
		encode: func(v any) ([]byte, error) { return jsonshape.Encode(v, decode) },
	}).Personal(MemoryKeys())
}

// Decoding gives what was encoded, or encoding fails. No personal data are in the stored bytes or in an error.
func TestEventsOfManyShapes(t *testing.T) {
	seeds, stored, refused := testenv.ByLane[uint64](500, 30_000), 0, 0
	for seed := range seeds {
		g := shapes.New(seed)
		g.Personal = seed%2 == 0
		goType := g.Type()
		r := registryFor(goType)
		if r == nil {
			require.True(t, g.Personal, "seed %d: %v", seed, goType)
			continue
		}
		for range 3 {
			v := g.Value(goType).Interface()
			e := r.Encode(v)[0]
			if e.Err() != nil {
				require.NotContains(t, e.Err().Error(), shapes.Secret, "seed %d", seed)
				refused++
				continue
			}
			stored++
			require.NotContains(t, string(e.Data), shapes.Secret, "seed %d: %v", seed, goType)
			back, err := r.Decode(eventstore.ResolvedEvent{Event: &eventstore.Event{Type: e.Type, Data: e.Data}})
			require.NoError(t, err, "seed %d: %v", seed, goType)
			require.Equal(t, shapes.Content(v), shapes.Content(back.Value), "seed %d: %v: %s", seed, goType, e.Data)
		}
	}
	require.Greater(t, stored, refused)
	require.Greater(t, refused, stored/20)
}
