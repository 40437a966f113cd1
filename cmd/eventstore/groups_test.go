package main

import (
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/persistent"
)

func init() {
	// join STREAM GROUP: join a group until the script ends, and answer no message.
	scriptCommands["join"] = func(s *script, _ string, args []string) {
		var to connection
		require.NoError(s, to.check())
		c, err := to.connect(s.Context(), stdio{})
		require.NoError(s, err)
		sub, err := persistent.Join(s.Context(), c, persistent.Config{Stream: args[0], Group: args[1]})
		require.NoError(s, err)
		s.Cleanup(func() {
			_ = sub.Close() // the script may have deleted the group
			require.NoError(s, c.Close())
		})
	}
}
