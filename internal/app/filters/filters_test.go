package filters_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
)

func TestFilter(t *testing.T) {
	accounts, empty := eventstore.StreamPrefix("account-"), eventstore.Filter{}
	account := &eventstore.Event{Stream: "account-1"}

	f, err := filters.FromConfig("s", eventstore.Filter{}, nil)
	require.NoError(t, err)
	require.Nil(t, f)
	f, err = filters.FromConfig("s", accounts, nil)
	require.NoError(t, err)
	require.True(t, f.Match(account))
	f, err = filters.FromConfig("s", eventstore.Filter{}, &accounts)
	require.NoError(t, err)
	require.True(t, f.Match(account))

	_, err = filters.FromConfig("s", accounts, &accounts)
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "Where and Filter are both set")
	_, err = filters.FromConfig("s", eventstore.StreamRegexp("("), nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
	_, err = filters.FromConfig("s", eventstore.Filter{}, &empty)
	require.ErrorIs(t, err, eventstore.ErrArgument, "a pointer to an empty filter is a mistake")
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
