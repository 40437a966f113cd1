package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWriteGuarantees(t *testing.T) {
	const master, leader = `"isAlive": true, "state": "Master"`, `"isAlive": true, "state": "Leader", "httpEndPointIp": "n"`
	for members, want := range map[string]guarantees{
		master: {false, true},
		`"isAlive": true, "state": "Unknown", "externalHttpIp": "n"`: {false, true},
		`"isAlive": true, "state": "Unknown", "httpEndPointIp": "n"`: {false, false},
		leader:                                  {false, false},
		leader + `, "esVersion": "23.6.0.0"`:    {false, false},
		leader + `, "esVersion": "23.10.6.0"`:   {true, false},
		leader + `, "esVersion": "26.1.0"`:      {true, false},
		leader + `, "esVersion": "old_version"`: {false, false},
		leader + `, "esVersion": "24.2.0"}, {"isAlive": true, "state": "Follower"`:                                {false, false},
		leader + `, "esVersion": "24.2.0"}, {"isAlive": true, "state": "Manager", "esVersion": "unknown_version"`: {true, false},
		leader + `, "esVersion": "24.2.0"}, {"state": "Follower", "esVersion": "unknown_version"`:                 {true, false},
		`"state": "Master"`: {false, false},
	} {
		_, got, err := parse([]byte(`{"members": [{` + members + `}]}`))
		require.NoError(t, err)
		require.Equal(t, want, got, members)
	}
}
