package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

func TestTCPAndHTTPRejectAGroupOnAllThatExists(t *testing.T) {
	for _, dialect := range []Dialect{Dialect41(), Dialect2110()} {
		n := speaking(t, dialect)
		rejections := func() []groupAnswer {
			return []groupAnswer{
				managed(func(done groupservice.Done) { n.groups.Create(adminUser, usualGroup("$all"), done) }),
				managed(func(done groupservice.Done) { n.groups.Update(adminUser, usualGroup("$all"), done) }),
				managed(func(done groupservice.Done) { n.groups.Delete(adminUser, "$all", "g", done) }),
			}
		}
		without := rejections()
		settings := usualGroup("$all")
		settings.Log = &groups.LogSettings{}
		n.group(t, settings)
		require.Equal(t, without, rejections())
		_, taken := n.groups.Take("$all", "g", 1, 1)
		require.False(t, taken)
		result, err := n.groups.Connect("$all", "g", &groupservice.Member{}, func(string, bool) error { return nil })
		require.NoError(t, err)
		require.Equal(t, groupservice.NoGroup, result)
	}
}
