package filters_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
)

func TestTheFilterOfAConfiguration(t *testing.T) {
	accounts := eventstore.StreamPrefix("account-")

	require.NoError(t, filters.Check("s", eventstore.Filter{}))
	require.NoError(t, filters.Check("s", accounts))
	require.ErrorIs(t, filters.Check("s", eventstore.StreamRegexp("(")), eventstore.ErrArgument)
	require.ErrorIs(t, filters.Check(eventstore.AllStreams, eventstore.StreamPrefix()), eventstore.ErrArgument)

	require.Nil(t, filters.OrNil(eventstore.Filter{}))
	require.True(t, filters.OrNil(accounts).Match(&eventstore.Event{Stream: "account-1"}))
}

func TestMatches(t *testing.T) {
	f := eventstore.StreamPrefix("account-")
	account, link := &eventstore.Event{Stream: "account-1"}, &eventstore.Event{Stream: "$ce-account"}
	for name, tt := range map[string]struct {
		e    eventstore.ResolvedEvent
		want bool
	}{
		"event":                     {eventstore.ResolvedEvent{Event: account}, true},
		"event of another stream":   {eventstore.ResolvedEvent{Event: link}, false},
		"link":                      {eventstore.ResolvedEvent{Event: account, Link: link}, true},
		"link without a target":     {eventstore.ResolvedEvent{Link: link}, false},
		"link in $all":              {eventstore.ResolvedEvent{Event: account, Link: link, All: true}, false},
		"link to another, in $all":  {eventstore.ResolvedEvent{Event: link, Link: account, All: true}, true},
		"event of $all":             {eventstore.ResolvedEvent{Event: account, All: true}, true},
		"event of another, in $all": {eventstore.ResolvedEvent{Event: link, All: true}, false},
	} {
		require.Equal(t, tt.want, filters.Matches(&f, &tt.e), name)
		require.True(t, filters.Matches(nil, &tt.e), name)
	}
}
