package persistent_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

// A server creates a group on an index, and never delivers anything. Of a category it would apply only the prefix.
func TestAGroupOnAnIndexIsRefused(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		s := persistent.DefaultSettings()
		for _, test := range []struct {
			stream string
			where  eventstore.Filter
			says   string
		}{
			{eventstore.AllStreams, eventstore.StreamPrefix("$idx-ce-account"), `cannot follow the index "$idx-ce-account"`},
			{eventstore.AllStreams, eventstore.StreamPrefix("$idx-user-large"), `cannot follow the index "$idx-user-large"`},
			{"$idx-et-opened", eventstore.Filter{}, `cannot follow the index "$idx-et-opened"`},
			{eventstore.AllStreams, eventstore.Category("account"), "set it as Config.Where"},
			{eventstore.AllStreams, eventstore.Category("account").Or("order"), "set it as Config.Where"},
		} {
			s.Where = test.where
			for _, err := range []error{
				persistent.Create(t.Context(), c, test.stream, group, s), persistent.Update(t.Context(), c, test.stream, group, s),
			} {
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, test.says)
			}
		}
		s.Where = eventstore.StreamPrefix("account-")
		require.NoError(t, persistent.Create(t.Context(), c, eventstore.AllStreams, group, s))
	})
}
