package jsonshape

import (
	"encoding/json"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func afterJSON[T any](t *testing.T, v T) error {
	t.Helper()
	data, err := json.Marshal(&v)
	require.NoError(t, err)
	var restored T
	require.NoError(t, json.Unmarshal(data, &restored))
	return Exact(reflect.TypeFor[T](), v, restored)
}

func TestExact(t *testing.T) {
	type cart struct {
		Items map[string]int `json:",omitempty"`
		Times []time.Time
		Fact  any
		Sum   *big.Int
	}
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []cart{
		{},
		{Items: map[string]int{"tea": 1}, Times: []time.Time{}, Fact: 1.5, Sum: new(big.Int).Sub(big.NewInt(5), big.NewInt(5))},
		{Times: []time.Time{noon, noon.In(time.FixedZone("", 17*60))}},
	} {
		require.NoError(t, afterJSON(t, c))
	}
	for problem, c := range map[string]cart{
		"cart.Items changes between nil and non-nil": {Items: map[string]int{}},
		"cart.Items decodes with different keys":     {Items: map[string]int{"\xff": 1}},
		"cart.Times[] loses its time zone":           {Times: []time.Time{noon.In(time.FixedZone("CET", 3600))}},
		"cart.Fact has type int":                     {Fact: 1},
		"cart.Fact decodes to a different":           {Fact: "\xff"},
	} {
		require.ErrorContains(t, afterJSON(t, c), problem)
	}

	require.ErrorContains(t, afterJSON(t, json.RawMessage(nil)), "add omitempty")

	type ring struct{ next *ring }
	a, b := new(ring), new(ring)
	a.next, b.next = a, b
	require.NoError(t, Exact(reflect.TypeFor[*ring](), a, b))
}

func TestWasExact(t *testing.T) {
	type plain struct {
		Name  string `json:"name,omitempty"`
		Parts map[int][]*plain
	}
	require.True(t, WasExact(reflect.TypeFor[plain](), []byte(`{"name":"Ann"}`)))
	require.False(t, WasExact(reflect.TypeFor[plain](), []byte(`{"name":"\ufffd"}`)))
	require.False(t, WasExact(reflect.TypeFor[plain](), []byte("{\"name\":\"\ufffd\"}")), "as Go 1.27 writes it")
	for _, v := range []any{[]time.Time{}, map[string]any{}, new(*int), struct {
		Items []int `json:",omitempty"`
	}{}} {
		require.False(t, WasExact(reflect.TypeOf(v), nil), "%T", v)
	}
}

// decimal drops the zeros after its point when it is stored.
type decimal struct{ digits string }

func (d decimal) MarshalText() ([]byte, error) {
	return []byte(strings.TrimSuffix(d.digits, ".00")), nil
}

func (d *decimal) UnmarshalText(text []byte) error {
	d.digits = string(text)
	return nil
}

func TestADecimalGetsAdviceThatFits(t *testing.T) {
	type invoice struct{ Total decimal }
	require.NoError(t, afterJSON(t, invoice{decimal{"3"}}))
	err := afterJSON(t, invoice{decimal{"3.00"}})
	require.ErrorContains(t, err, "invoice.Total decodes to a different value or form")
	require.NotContains(t, err.Error(), "UTF-8")
}
