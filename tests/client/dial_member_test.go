package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// A node accepts connections but does not reply, or does not accept them. While the client still tries it, gossip names
// another leader. The client then connects to that one.
func TestClientLeavesANodeThatHangs(t *testing.T) {
	for name, hang := range map[string]func(n *playedNode){
		"paused": func(n *playedNode) { n.paused = true },
		"away":   func(n *playedNode) { n.away = true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.elect("n1")
				p.set(func(n map[string]*playedNode) { hang(n["n1"]) })
				begun := time.Now()
				time.AfterFunc(1500*time.Millisecond, func() {
					p.set(func(n map[string]*playedNode) { // n3 does not know it yet
						n["n2"].state, n["n2"].gossip = "Leader", "Slave n3, Master n2, Master n1 dead"
					})
				})
				c := p.connect()
				require.Equal(t, "n2:1113", c.State().Addr)
				require.LessOrEqual(t, time.Since(begun), 3500*time.Millisecond)
				require.Equal(t, 1, p.dials("n1:1113"), "the first attempt lasts until another node leads")
			})
		})
	}
}

func TestNodesThatHangGetFewHandshakesAndAllAreClosed(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		l.hangsUntil = time.Now().Add(time.Hour)
		c := l.client(t, eventstore.WithLazyConnect())
		time.Sleep(time.Minute)
		require.NoError(t, c.Close())
		synctest.Wait()
		require.LessOrEqual(t, l.opened.Load(), int64(110))
		require.Zero(t, l.hung.Load())
	})
}

// The next connection through a load balancer may work although the last one hangs.
func TestConnectSoonFindsNodesThatHungAtFirst(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		l.hangsUntil = time.Now().Add(3 * time.Second)
		l.client(t)
		require.Less(t, time.Since(l.hangsUntil), 2*time.Second)
	})
}
