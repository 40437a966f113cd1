package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

func TestALinkThatIsSkippedCannotFailARead(t *testing.T) {
	t.Parallel()
	s, err := server.Start(server.Config{Dialect: server.Dialect41()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	root, err := eventstore.Connect(t.Context(), s.AdminURL())
	require.NoError(t, err)
	defer func() { require.NoError(t, root.Close()) }()
	_, err = root.SetMetadata(t.Context(), eventstore.AllStreams, eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"ops"}}})
	require.NoError(t, err)
	_, err = root.Append(t.Context(), "a-1", eventstore.Any, []eventstore.EventData{eventstore.JSONEvent("red", 1), {Type: "$>", Data: []byte("0@$secret")}})
	require.NoError(t, err)

	asReader := "--connect=" + strings.Replace(s.AdminURL(), "admin:changeit", "ops:changeit", 1)
	for _, flag := range []string{"--no-links", "--no-system"} {
		require.Equal(t, []string{"0 1"}, data(t, succeed(t, "", "read", "$all", "--filter-stream", "a-", flag, asReader)), flag)
	}
}
