package page

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

func TestAListenerWithAHeldKey(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		const name, stream = "<b>/ü?&", "order@<i>/1"
		v.write(stream, eventstore.JSONEvent("placed", 0), eventstore.JSONEvent("paid", 0))
		cfg := listener.Config{
			Name: name, Stream: stream, Owner: "worker-1", Store: listener.StreamStore(v.client, "c-"), OnFailure: listener.RetryThenHold(1),
		}
		l, err := listener.New(v.client, cfg, func(context.Context, eventstore.ResolvedEvent) error { return errors.New("no") })
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		require.Eventually(t, func() bool { return l.Status().Checkpoint == eventstore.After(1) }, time.Minute, time.Millisecond)
		stop()
		require.NoError(t, <-ended)

		shown := get[shownListener](v, "listener", "stream", "c-"+name)
		require.Equal(t, name, shown.Name)
		require.Equal(t, "held", shown.Verdict)
		require.Equal(t, "1", shown.Checkpoint)
		require.EqualValues(t, 2, shown.Held)
		require.Empty(t, shown.Unread)
		failed := shownFailed{Name: "0@" + stream, Place: &eventRef{stream, 0}, Key: stream, Held: 2}
		failed.Created = v.call("GET events", "stream", stream).Events[1].Created
		require.Equal(t, []shownCause{{Kind: "held", Error: "no", Failed: []shownFailed{failed}}}, shown.Causes)
		require.Equal(t, failed.Created, shown.OldestWaiting)

		require.Equal(t, "missing", v.call("GET listener", "stream", "c-unknown").Problem)
	})
}

func TestOnlyAValidNameOfAnEventBecomesALink(t *testing.T) {
	require.Equal(t, &eventRef{"a@b", 1<<53 + 1}, parseEventRef("9007199254740993@a@b"))
	for _, name := range []string{"", "3@", "x@a"} {
		require.Nil(t, parseEventRef(name), name)
	}
}
