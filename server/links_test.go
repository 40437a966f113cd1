package server

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// link writes a link with these data.
func (p *peer) link(stream, data string) int64 {
	p.t.Helper()
	a := p.call(&messages.Append{Stream: stream, Expected: core.ExpectAny, Events: []messages.NewEvent{
		{ID: uuid.New(), Type: core.TypeLink, Data: []byte(data)},
	}})
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(a.body))
	require.Equal(p.t, messages.Success, m.Result)
	return m.First
}

// TestLinkData checks how a real server reads the data of a link.
func TestLinkData(t *testing.T) {
	for data, want := range map[string]struct {
		number int64
		stream string
	}{
		"1@s":                    {1, "s"},
		"0001@s":                 {1, "s"},
		" 1@s":                   {1, "s"},
		"1 @s":                   {1, "s"},
		"\t\n\v\f\r1 @s":         {1, "s"},
		"+1@s":                   {1, "s"},
		"-1@s":                   {-1, "s"},
		"-0@s":                   {0, "s"},
		"-2@s":                   {-2, "s"},
		"1\x00@s":                {1, "s"},
		"1 \x00\x00@s":           {1, "s"},
		"1@s ":                   {1, "s "},
		"1@s@x":                  {1, "s@x"},
		"1@\xff":                 {1, "\ufffd"},
		"1\x00 @s":               {},
		"\x00@s":                 {},
		"\u00a01@s":              {},
		"\u20031@s":              {},
		"\ufeff1@s":              {},
		"\u0661@s":               {},
		"\x1f1@s":                {},
		"\xff1@s":                {},
		"1.0@s":                  {},
		"1e0@s":                  {},
		"0x1@s":                  {},
		"1_0@s":                  {},
		"1,000@s":                {},
		"(1)@s":                  {},
		"- 1@s":                  {},
		"+-1@s":                  {},
		"1-@s":                   {},
		"99999999999999999999@s": {},
		"1@":                     {},
		"1":                      {},
		"@":                      {},
		"@s":                     {},
		"":                       {},
	} {
		number, stream, ok := core.ParseLink([]byte(data))
		require.Equal(t, want.stream != "", ok, "%q", data)
		if ok {
			require.Equal(t, want.number, number, "%q", data)
			require.Equal(t, want.stream, stream, "%q", data)
		}
	}
}
