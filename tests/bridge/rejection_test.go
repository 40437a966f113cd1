package bridge_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

// TestWhichRejectionsProveAbsence in package bridge has the rules. These tests check that the bridge knows their
// circumstances.

func refused(m *rpcpb.BatchRequest, text string) *rpcpb.BatchReply {
	return &rpcpb.BatchReply{Id: m.GetId(), Result: &rpcpb.BatchReply_Error{Error: &rpcpb.Status{Message: text}}}
}

func peerOfMember(t *testing.T, s script) *peer {
	t.Helper()
	return newPeerWith(t, bridge.Config{Addr: scriptedAddr, Dial: startScripted(t, "26.1.0", s).Dial, IsMember: true})
}

func TestOnlyAMemberWithoutAProxyIsBelieved(t *testing.T) {
	t.Parallel()
	rejections := map[string]func(c scriptedCall, m *rpcpb.BatchRequest) *rpc.Status{
		"not leader": func(scriptedCall, *rpcpb.BatchRequest) *rpc.Status { return notLeader },
		"not ready": func(c scriptedCall, m *rpcpb.BatchRequest) *rpc.Status {
			c.send(refused(m, "Server Is Not Ready"))
			return nil
		},
	}
	for name, tt := range map[string]struct {
		isMember   bool
		webServer  string
		isBelieved bool
	}{
		"a real node":         {true, "Kestrel", true},
		"an embedded node":    {true, "", true},
		"a node behind Envoy": {true, "istio-envoy", false},
		"a single address":    {false, "Kestrel", false},
	} {
		for kind, refuse := range rejections {
			t.Run(name+", "+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					node := startScripted(t, "26.1.0", script{"BatchAppend": func(c scriptedCall) *rpc.Status {
						c.w.Header().Set("Server", tt.webServer)
						var m rpcpb.BatchRequest
						c.receive(&m)
						return refuse(c, &m)
					}})
					p := newPeerWith(t, bridge.Config{Addr: scriptedAddr, Dial: node.Dial, IsMember: tt.isMember})
					p.send(1, anAppend(false))
					if tt.isBelieved {
						p.next(messages.NotHandled)
					} else {
						require.Equal(t, messages.CommitTimeout, p.appendResult())
					}
				})
			})
		}
	}
}

// A real leader sends Timeout for the appends that it has accepted, as soon as it resigns. Ours completes them.
func TestAMemberThatResignsMayHaveStoredWhatItHasNotRefused(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(c scriptedCall, first, second *rpcpb.BatchRequest) *rpc.Status{
		"timeouts": func(c scriptedCall, first, second *rpcpb.BatchRequest) *rpc.Status {
			c.send(refused(first, "Timeout"), refused(second, "Timeout"))
			return nil
		},
		"not leader, with two pending": func(scriptedCall, *rpcpb.BatchRequest, *rpcpb.BatchRequest) *rpc.Status { return notLeader },
		"not leader, and the earlier one is pending": func(c scriptedCall, _, second *rpcpb.BatchRequest) *rpc.Status {
			c.send(refused(second, "Timeout"))
			return notLeader
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := peerOfMember(t, script{"BatchAppend": func(c scriptedCall) *rpc.Status {
					var first, second rpcpb.BatchRequest
					c.receive(&first)
					c.receive(&second)
					return end(c, &first, &second)
				}})
				p.send(1, anAppend(false))
				p.send(2, anAppend(false))
				require.Equal(t, messages.CommitTimeout, p.appendResult())
				require.Equal(t, messages.CommitTimeout, p.appendResult())
			})
		})
	}
}

// The node checks a password for each call. And a redirect that ends the call proves something only for a lone append.
func TestAfterARejectionACallTakesOneAppendAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		p := peerOfMember(t, script{"BatchAppend": func(c scriptedCall) *rpc.Status {
			var m rpcpb.BatchRequest
			if calls.Add(1) == 1 {
				for range 3 {
					c.receive(&m)
					c.send(refused(&m, "Server Is Not Ready"))
				}
			}
			c.receive(&m)
			time.Sleep(time.Millisecond) // until the next append has reached the bridge
			return notLeader
		}})
		for id := range 3 {
			p.send(id, anAppend(false))
			p.next(messages.NotHandled)
		}
		require.EqualValues(t, 1, calls.Load())
		p.send(3, anAppend(false))
		p.send(4, anAppend(false))
		p.next(messages.NotHandled)
		p.next(messages.NotHandled)
	})
}
