package filters_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
)

func TestTheIndexAndTheCategoryOfAFilter(t *testing.T) {
	for _, test := range []struct {
		filter        eventstore.Filter
		index         string
		categories    []string
		isUserDefined bool
	}{
		{filter: eventstore.Category("account"), categories: []string{"account"}},
		{filter: eventstore.Category("b").Or("a", "b"), categories: []string{"a", "b"}},
		{filter: eventstore.StreamPrefix("a-", "b-")},
		{filter: eventstore.StreamRegexp("a-")},
		{filter: eventstore.StreamPrefix("$idx-ce-account"), index: "$idx-ce-account"},
		{filter: eventstore.StreamPrefix("$idx-user-large"), index: "$idx-user-large", isUserDefined: true},
		{filter: eventstore.StreamPrefix("account-")},
		{filter: eventstore.EventTypePrefix("$idx-all")},
		{filter: eventstore.Category("a-b")},
		{},
	} {
		x := filters.IndexOf(eventstore.AllStreams, &test.filter)
		require.Equal(t, test.index, x.Name)
		require.Equal(t, test.isUserDefined, x.IsUserDefined())
		require.Equal(t, test.categories, filters.CategoriesOf(&test.filter))
		require.Zero(t, filters.IndexOf("s", &test.filter), "the client filters a single stream")
	}
	require.Zero(t, filters.IndexOf(eventstore.AllStreams, nil))
	require.Empty(t, filters.CategoriesOf(nil))
}

func TestOnlyAllStreamsTakesAUserDefinedIndex(t *testing.T) {
	err := filters.Check("s", eventstore.StreamPrefix("$idx-user-large"))
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "use it with $all instead")
	err = filters.Check(eventstore.AllStreams, eventstore.StreamPrefix("$idx-user-large"))
	require.NoError(t, err)
	err = filters.Check("s", eventstore.StreamPrefix("$idx-et-opened"))
	require.NoError(t, err)
}
