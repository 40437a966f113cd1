package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestStreamKey(t *testing.T) {
	for stream, key := range map[string]string{"account-7": "7", "account-eu-7": "eu-7", "user-a@b.c": "a@b.c", "account-": "", "account": ""} {
		event := &eventstore.Event{Stream: stream}
		link := &eventstore.Event{Stream: "$et-opened", Type: "$>", Data: []byte("3@" + stream)}
		for _, e := range []eventstore.ResolvedEvent{{Event: event}, {Event: event, Link: link}, {Link: link}} {
			require.Equal(t, key, e.StreamKey(), stream)
		}
	}
	require.Empty(t, eventstore.ResolvedEvent{}.StreamKey())
}
