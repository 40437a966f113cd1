package main

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// The node that is cut off answers first. It counts only if the others do not answer soon.
func TestStatusPrefersASeedThatKnowsALeader(t *testing.T) {
	for delay, wantsCutOff := range map[time.Duration]bool{100 * time.Millisecond: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
			nodes.Partition(0)
			time.Sleep(time.Minute)
			cutOff := strings.TrimPrefix(nodes.HTTPURL(0), "http://")
			r := remote{dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr != cutOff {
					_ = pause.For(ctx, delay) // the dial returns the error
				}
				return nodes.Dial(ctx, network, addr)
			}}
			require.NoError(t, r.resolve("--connect", nodes.URL(), ""))
			startedAt := time.Now()
			node, err := r.respondingNode(t.Context())
			require.NoError(t, err)
			require.Equal(t, wantsCutOff, node.target.Addr == cutOff)
			require.Less(t, time.Since(startedAt), time.Second)
			_, err = r.leader(t.Context(), stdio{}) // as the web UI and the lists do
			require.Equal(t, wantsCutOff, err != nil, err)
		})
	}
}
