package streammeta_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// The tests of the embedded server check Read against recordings of real servers.

func TestWithTruncateBeforeKeepsTheOtherValues(t *testing.T) {
	for data, want := range map[string]string{
		``:                               `{"$tb":7}`,
		`{"$tb":1,"a":1.10,"$tb":2}`:     `{"a":1.10,"$tb":7}`,
		`{ ü: [1, {"$tb": 2}], } rest`:   `{"ü":[1, {"$tb": 2}],"$tb":7}`,
		`{'a"b':'<', "n":1234567890123}`: `{"a\"b":'<',"n":1234567890123,"$tb":7}`,
	} {
		require.Equal(t, want, string(streammeta.WithTruncateBefore([]byte(data), 7)))
	}
}

func TestSameIgnoresOrderAndSpelling(t *testing.T) {
	require.True(t, streammeta.Same([]byte(`{a:0x10,'b':[1, 2],}`), []byte(`{"b":[1,2],"a":16}`)))
	require.True(t, streammeta.Same(nil, []byte(`{}`)))
	require.False(t, streammeta.Same([]byte(`{"a":1}`), []byte(`{"a":"1"}`)))
	require.False(t, streammeta.Same([]byte(`{"a":1}`), []byte(`{"a":1,"b":1}`)))
}

// A change of $tb changes no other rule, and a quoted string has none.
func FuzzWithTruncateBefore(f *testing.F) {
	for _, seed := range []string{`{"$acl":{"$r":"hr"},}`, "\uFEFF{$maxAge:5,x:/*c*/1}", `{"x":[1,,2],"$maxCount":010}`, "{\"x\":\"\xff\"}", `{"$tb":`, `{x:}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		quoted, obeyed := streammeta.Parse(streammeta.Quote(data))
		require.True(t, obeyed)
		require.Zero(t, quoted)
		want, obeyed := streammeta.Parse(data)
		if !obeyed {
			return
		}
		want.TruncateBefore = 7
		got, obeyed := streammeta.Parse(streammeta.WithTruncateBefore(data, 7))
		require.True(t, obeyed, "%s", streammeta.WithTruncateBefore(data, 7))
		require.Equal(t, want, got)
	})
}
