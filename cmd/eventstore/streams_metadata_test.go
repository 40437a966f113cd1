package main

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestStreamsMetadataRepairsWhatServersIgnore(t *testing.T) {
	t.Parallel()
	to := target(t)
	c, err := eventstore.Connect(t.Context(), to)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	for i, test := range []struct{ stored, flags, asks, want string }{
		{`{"$maxCount":"3","owner":1.50}`, "--max-count 3", "", `{"$maxCount":3,"owner":1.50}`},
		{`{"$acl":null,owner:'ü',}`, "--unset $acl", "", `{"owner":"ü"}`},
		{`{"$maxCount":"1"}`, "--max-count 1", "hide 1 of the 2 events", `{"$maxCount":1}`},
		{`{"$maxCount":`, "--max-count 0", `replace the malformed metadata {"$maxCount": of`, `{}`},
		{`{"$maxAge":"1","$acl":{"$r":"hr"}}`, "--max-age 0", `with {"$acl":{"$r":"hr"}}`, `{"$acl":{"$r":"hr"}}`},
		{`{"$maxAge":"1","$tb":9223372036854775807}`, "--set a=1", `with {"a":1}`, `{"a":1}`},
		{`{"$acl":{"$r":"hr"},}`, "--set a=1", "", `{"$acl":{"$r":"hr"},"a":1}`}, // servers obey it
	} {
		stream := "s-" + strconv.Itoa(i)
		_, err := c.Append(t.Context(), stream, eventstore.NoStream, []eventstore.EventData{{Type: "t"}, {Type: "t"}})
		require.NoError(t, err)
		_, err = c.SetRawMetadata(t.Context(), stream, eventstore.NoStream, []byte(test.stored))
		require.NoError(t, err)
		args := append([]string{"streams", "metadata", stream, "--connect=" + to}, strings.Fields(test.flags)...)
		if test.asks != "" {
			code, _, stderr := runWith(t, "", args...)
			require.Equal(t, exitFailed, code, test.stored)
			require.Contains(t, stderr, test.asks)
			args = append(args, "--yes")
		}
		code, _, stderr := runWith(t, "", args...)
		require.Zero(t, code, stderr)
		m, err := c.Metadata(t.Context(), stream)
		require.NoError(t, err)
		require.Equal(t, []any{test.want, eventstore.ExpectedVersion(1)}, []any{string(m.Raw), m.Version})
	}

	_, err = c.SetRawMetadata(t.Context(), "bad", eventstore.NoStream, []byte(`{"$tb":"2"}`))
	require.NoError(t, err)
	for _, command := range []string{"metadata", "acl"} {
		code, _, stderr := runWith(t, "", "streams", command, "bad", "--connect="+to)
		require.Equal(t, exitFailed, code)
		require.Regexp(t, `the key "\$tb" has the invalid value .*to repair it`, stderr)
	}
}
