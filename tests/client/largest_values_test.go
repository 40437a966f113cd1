package client_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

func TestTheLongestDurationsDoNotOverflow(t *testing.T) {
	const longest = time.Duration(math.MaxInt64)
	keys := fmt.Sprintf("&timeout=%[1]v&heartbeatInterval=%[1]v&heartbeatTimeout=%[1]v&gossipTimeout=%[1]v", longest)
	options := []eventstore.Option{
		eventstore.WithTimeout(longest),
		eventstore.WithHeartbeat(longest, longest),
		eventstore.WithMaxAttempts(math.MaxInt),
		eventstore.WithMaxInFlight(math.MaxInt),
		eventstore.WithMaxInFlightBytes(math.MaxInt),
		eventstore.WithQueue(math.MaxInt),
	}

	for name, tt := range map[string]struct {
		scheme, keys string
		options      []eventstore.Option
	}{
		"options over TCP":  {scheme: "gossip", options: options},
		"options over gRPC": {scheme: "kurrentdb+discover", options: options},
		"keys over TCP":     {scheme: "gossip", keys: keys},
		"keys over gRPC":    {scheme: "kurrentdb+discover", keys: keys},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: plain261()})
				require.NoError(t, err)
				defer func() { require.NoError(t, nodes.Close()) }()
				require.NoError(t, nodes.WaitReady(t.Context()))
				time.Sleep(2 * time.Second) // until all nodes have the users

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				seed := strings.TrimPrefix(nodes.HTTPURL(0), "http://")
				target := tt.scheme + "://admin:changeit@" + seed + "?tls=false" + tt.keys
				c, err := eventstore.Connect(ctx, target, append(tt.options, eventstore.WithDialer(network.Dial))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()

				time.Sleep(time.Second)
				_, err = c.Append(ctx, "s", eventstore.NoStream, numbered(3))
				require.NoError(t, err)
				require.Equal(t, []int64{1, 2}, numbers(t, c, "s", eventstore.After(0), eventstore.Limit(math.MaxInt64)))
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}
