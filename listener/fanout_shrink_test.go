package listener

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestTheBufferOfAListenerShrinksAfterABurst(t *testing.T) {
	f := &Fanout{consumers: map[string][]*Consumer{}}
	c := f.attach(AttachOptions{OnOverflow: OverflowDetach, Buffer: listenerBuffer}, true)
	deliver := func(events int) {
		for range events {
			require.NoError(t, f.deliver(t.Context(), &eventstore.ResolvedEvent{Event: &eventstore.Event{Data: []byte("{}")}}))
		}
	}
	deliver(5000)
	for i := range 5001 {
		_, isEvent, err := c.takeNext()
		require.NoError(t, err)
		require.Equal(t, i < 5000, isEvent)
	}
	require.Empty(t, c.ring, "the listener has caught up")

	deliver(listenerBuffer + 1)
	require.Len(t, c.ring, defaultConsumerBuffer, "the listener hangs")
	require.Equal(t, ConsumerStats{Delivered: 5000, Buffered: defaultConsumerBuffer, Bytes: 2 * defaultConsumerBuffer}, c.Stats())
}
