package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

func init() {
	// until REGEXP ARG...: repeat the program until it prints a match, for what a server does in the background.
	scriptCommands["until"] = func(s *script, _ string, args []string) {
		require.EventuallyWithT(s, func(c *assert.CollectT) {
			s.eventstore("", args[1:])
			require.Regexp(c, "(?m)"+args[0], s.stdout, "%s\n%s", s.where, s.stderr)
		}, time.Minute, 25*time.Millisecond)
	}
	// now NAME: set a variable to a time after all events so far, and before all later ones.
	scriptCommands["now"] = func(s *script, _ string, args []string) {
		tick := func() time.Time {
			for startedAt := time.Now(); time.Since(startedAt) < 2*time.Millisecond; { // old servers report milliseconds
				continue
			}
			return time.Now()
		}
		s.Setenv(args[0], tick().Format(time.RFC3339Nano))
		tick()
	}
	// park STREAM GROUP N REASON: park the next N messages of a group.
	scriptCommands["park"] = func(s *script, _ string, args []string) {
		ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
		defer cancel()
		var to connection
		require.NoError(s, to.check())
		c, err := to.connect(ctx, stdio{})
		require.NoError(s, err)
		s.Cleanup(func() { require.NoError(s, c.Close()) })
		sub, err := persistent.Join(ctx, c, persistent.Config{Stream: args[0], Group: args[1]})
		require.NoError(s, err)
		n, err := strconv.Atoi(args[2])
		require.NoError(s, err)
		for range n {
			m, err := sub.Recv(ctx)
			require.NoError(s, err)
			require.NoError(s, m.Nack(ctx, persistent.ActionPark, strings.ReplaceAll(args[3], "ESC", "\x1b")))
		}
		require.NoError(s, sub.Close())
	}
	// cluster NAME: start three nodes. $NAME is their target.
	scriptCommands["cluster"] = func(s *script, _ string, args []string) {
		c, err := server.StartCluster(3, server.Config{})
		require.NoError(s, err)
		s.Cleanup(func() { require.NoError(s, c.Close()) })
		require.NoError(s, c.WaitReady(s.Context()))
		url := c.AdminURL()
		if s.protocol == "grpc" {
			url = strings.Replace(url, "gossip://", "kurrentdb://", 1) + "?tls=false"
		}
		s.Setenv(args[0], url)
	}
}
