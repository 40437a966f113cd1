package eventstoretest_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestAClientFollowsElect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		c := nodes.Client(t)
		appendOne(t, c, "a", eventstore.NoStream)
		for version := range eventstore.ExpectedVersion(3) {
			next := nodes.Followers()[0]
			nodes.Elect(next)
			require.Equal(t, next, nodes.Leader())
			appendOne(t, c, "a", version)
		}
	})
}
