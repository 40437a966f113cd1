package client_test

import (
	"encoding/json"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestMetadataAgreesWithTheServer(t *testing.T) {
	c, ctx := embedded(t), t.Context()
	const acl = `"$acl":{"$r":"hr"}`
	for i, test := range []struct {
		text           string
		binary, obeyed bool
	}{
		{text: `{` + acl + `,}`, obeyed: true},
		{text: `{$acl:{$r:['hr',],},}`, obeyed: true},
		{text: "\uFEFF{" + acl + `} and more`, obeyed: true},
		{text: `{` + acl + `,"a":[1,,/* b */NaN],"c":undefined}`, obeyed: true},
		{text: `{` + acl + `}`, binary: true},
		{text: `{"$maxCount":"3","$maxCount":3,` + acl + `}`},
		{text: `{"$maxAge":922337203686,` + acl + `}`},
		{text: `{/* a */` + acl + `}`},
		{text: `{` + acl},
	} {
		stream := "s-" + strconv.Itoa(i)
		_, err := c.Append(ctx, stream, eventstore.NoStream, []eventstore.EventData{{Type: "t"}, {Type: "t"}})
		require.NoError(t, err)
		_, err = c.AppendOne(ctx, "$$"+stream, eventstore.NoStream, eventstore.EventData{Type: "$metadata", JSON: !test.binary, Data: []byte(test.text)})
		require.NoError(t, err)
		isProtected := func() bool {
			_, err := c.LastEvent(ctx, stream, asOperator)
			return errors.Is(err, eventstore.ErrAccessDenied)
		}
		require.Equal(t, test.obeyed, isProtected(), test.text)

		m, err := c.Metadata(ctx, stream)
		require.Equal(t, test.text, string(m.Raw))
		if !test.obeyed {
			require.ErrorIs(t, err, eventstore.ErrMetadata, test.text)
			require.Nil(t, m.ACL)
			continue
		}
		require.NoError(t, err, test.text)
		require.Equal(t, &eventstore.ACL{Read: []string{"hr"}}, m.ACL)
		require.NoError(t, c.TruncateBefore(ctx, stream, 1))
		require.True(t, isProtected(), "%s: the access list survives a change", test.text)
	}
}

func TestLenientMetadataHaveAllTheirValues(t *testing.T) {
	c := embedded(t)
	text := []byte(`{$maxCount:0x10,$tb:010,$maxAge:60,$cacheControl:5,price:1.50,owner:{name:'Zoë'},odd:[undefined],}`)
	_, err := c.SetRawMetadata(t.Context(), "s", eventstore.NoStream, text)
	require.NoError(t, err)
	m, err := c.Metadata(t.Context(), "s")
	require.NoError(t, err)
	require.Equal(t, eventstore.StreamMetadata{
		MaxCount: 16, TruncateBefore: 8, MaxAge: time.Minute, CacheControl: 5 * time.Second, Raw: text,
		Custom: map[string]json.RawMessage{"price": []byte("1.50"), "owner": []byte(`{"name":"Zoë"}`), "odd": []byte(`"[undefined]"`)},
	}, m)
	require.Error(t, m.UnmarshalJSON(text), "UnmarshalJSON takes only strict JSON")
}
