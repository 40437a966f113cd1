package consumer_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/consumer"
)

func TestIndexOf(t *testing.T) {
	for _, test := range []struct {
		filter                    eventstore.Filter
		name                      string
		isOptional, isUserDefined bool
	}{
		{filter: eventstore.Category("account"), name: "$idx-ce-account", isOptional: true},
		{filter: eventstore.StreamPrefix("$idx-ce-account"), name: "$idx-ce-account"},
		{filter: eventstore.StreamPrefix("$idx-user-large"), name: "$idx-user-large", isUserDefined: true},
		{filter: eventstore.StreamPrefix("account-")},
		{filter: eventstore.EventTypePrefix("$idx-all")},
		{filter: eventstore.Category("")},
		{},
	} {
		x := consumer.IndexOf(eventstore.AllStreams, &test.filter)
		require.Equal(t, []any{test.name, test.isOptional, test.isUserDefined}, []any{x.Name, x.IsOptional, x.IsUserDefined()})
		require.Zero(t, consumer.IndexOf("s", &test.filter), "the client filters a single stream")
	}
	require.Zero(t, consumer.IndexOf(eventstore.AllStreams, nil))
}

func TestOnlyAllStreamsTakesAUserDefinedIndex(t *testing.T) {
	_, err := consumer.Filter("s", eventstore.StreamPrefix("$idx-user-large"), nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "follow $all with it")
	_, err = consumer.Filter(eventstore.AllStreams, eventstore.StreamPrefix("$idx-user-large"), nil)
	require.NoError(t, err)
	_, err = consumer.Filter("s", eventstore.StreamPrefix("$idx-et-opened"), nil)
	require.NoError(t, err)
}
