package scope

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The names are those in the source of KurrentDB 26.1, and of 3.9.
func TestTheFateOfEachStreamOfAServer(t *testing.T) {
	for fate, names := range map[Treatment][]string{
		Copied:    {"order-1", "settings", "$keys-7", "$userdata", "$etc"},
		Projected: {"$ce-order", "$et", "$et-paid", "$bc-1", "$category-order", "$streams"},
		OfGroups:  {"$persistentSubscriptionConfig", "$persistentsubscription-$all::g-parked"},
		Rebuilt: {
			"$stats-0.0.0.0:2113", "$scavenges", "$scavenges-1", "$scavengePoints", "$epoch-information", "$users", "$users-password-notifications",
			"$projections-$all", "$projections-$master", "$projections-$by_category-checkpoint", "$mem-gossip", "$idx-ce-order",
		},
		LeftBehind: {
			"$settings", "$all", "$user-ada", "$projections-report", "$projections-report-result", "$policies", "$authorization-policy-settings",
			"$connectors/1/checkpoints", "$connectors-mngt/state-projection", "$auto-scavenges", "$registry/schemas/1", "$UserIndex-orders", "$$order-1",
			"$all-indexes",
		},
	} {
		for _, name := range names {
			require.Equal(t, fate, KindOf(name).Treatment, name)
		}
	}
}

func TestEachKindThatIsLeftBehindHasANote(t *testing.T) {
	require.Equal(t, LeftBehind, new(Kind).Treatment)
	for _, kind := range table {
		require.True(t, kind.Treatment != LeftBehind || kind.Note != "", kind.patterns)
	}
}
