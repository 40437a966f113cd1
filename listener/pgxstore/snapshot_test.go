package pgxstore

import (
	"encoding/json"
	"math/big"
	"reflect"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

func TestASnapshotKeepsValuesAndTypes(t *testing.T) {
	now := time.Now()
	values := func(n *int, raw json.RawMessage) []any {
		return []any{nil, 1.5, "a", now, [16]byte{1}, pgtype.Timestamptz{Time: now}, (*int)(nil), []byte(nil), []string{}, n, raw}
	}
	n, raw := 1, json.RawMessage("1")
	got, ok := snapshot(values(&n, raw))
	n, raw[0] = 2, '2'
	one := 1
	want := values(&one, json.RawMessage("1"))
	if !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, %t; want %#v", got, ok, want)
	}
}

func TestASnapshotRefusesWhatCouldStillChange(t *testing.T) {
	for _, arg := range []any{map[string]int{}, [][]byte{}, []any{1}, new(*int), big.NewInt(1), pgtype.Numeric{}, [1][]int{}} {
		_, ok := snapshot([]any{1, arg})
		if ok {
			t.Errorf("%T was copied", arg)
		}
	}
}
