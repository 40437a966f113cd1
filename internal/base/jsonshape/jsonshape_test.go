package jsonshape

import (
	"math/big"
	"reflect"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

type (
	oneWay   int
	recorded struct{ By string }
	opened   struct{ recorded }
	changed  struct{ By string }
	list     struct {
		Next  *list
		Items []list
	}
	secret struct{ cents int64 } //nolint:unused // Check must find it
	fine   struct {
		recorded
		ID       uuid.UUID `json:"id"`
		Balance  big.Int
		Times    map[string]time.Time
		Numbers  map[int][]*big.Int
		List     list
		Duration time.Duration `json:",omitempty"`
		Array    [3]bool
	}
)

func (oneWay) MarshalText() ([]byte, error) { return nil, nil }

func TestOf(t *testing.T) {
	for _, v := range []any{5, "", fine{}, &fine{}, map[string]*fine{}, []byte{}, list{}} {
		_, _, err := Of(reflect.TypeOf(v))
		require.NoError(t, err, "%T", v)
	}
	for text, v := range map[string]any{
		"field jsonshape.secret.cents: export it": secret{},
		"field struct": struct{ A secret }{},
		"several fields have the JSON name \"By\"": struct {
			opened
			changed
		}{},
		"only the embedded time.Time": struct {
			time.Time
			Cents int64
		}{},
		"does not contain the field": struct {
			A int `json:"-"`
		}{},
		"cannot read back":                    []oneWay{},
		"in a map, use the type *big.Int":     map[string]big.Int{},
		"the keys of map[float64]int":         map[float64]int{},
		"which is the interface interface {}": map[string]any{},
		"which has type func()":               struct{ F func() }{},
	} {
		_, _, err := Of(reflect.TypeOf(v))
		require.ErrorContains(t, err, text)
	}
	require.NoError(t, Check(reflect.TypeFor[map[string]any]()))
	require.Error(t, Check(reflect.TypeFor[secret]()))
}

// Snapshots have these checksums, so they must not change.
func TestChecksums(t *testing.T) {
	for sum, v := range map[string]any{
		"5bb04b32": fine{},
		"03cd9d83": struct {
			Owner string
			Cents int64
		}{},
	} {
		got, _, err := Of(reflect.TypeOf(v))
		require.NoError(t, err)
		require.Equal(t, sum, got)
	}
}
