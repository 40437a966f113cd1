package subscription_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

// The older fields Filter and Call do what Where and CallOptions do.
func TestDeprecatedFields(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, "order-1", 0, 1)
		write(t, c, "account-1", 0, 1)
		accounts := eventstore.StreamPrefix("account-")
		wrong, right := eventstore.As("admin", "wrong"), eventstore.As("admin", "changeit")

		s, err := subscription.Open(t.Context(), c, subscription.Config{
			Stream: eventstore.AllStreams, Filter: &accounts,
			Call: []eventstore.CallOption{wrong}, CallOptions: []eventstore.CallOption{right},
		})
		require.NoError(t, err, "CallOptions are applied after Call")
		require.Equal(t, []string{"0@account-1"}, take(t, s, 1))
		require.NoError(t, s.Close())

		_, err = subscription.Open(t.Context(), c, subscription.Config{
			Stream: eventstore.AllStreams, Call: []eventstore.CallOption{wrong},
		})
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)

		_, err = subscription.Open(t.Context(), c, subscription.Config{
			Stream: eventstore.AllStreams, Where: accounts, Filter: &accounts,
		})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "Where and Filter are both set")
	})
}

func TestTheVariableOfFilterCanBeReused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, "order-1", 0, 1)
		write(t, c, "account-1", 0, 1)
		filter := eventstore.StreamPrefix("account-")
		s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: eventstore.AllStreams, Filter: &filter})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()

		filter = eventstore.StreamPrefix("order-")
		require.Equal(t, []string{"0@account-1"}, take(t, s, 1))
	})
}
