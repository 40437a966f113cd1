package bridge_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/subscription"
)

// The nodes in this file are scripted. They fail as the source of real ones does.

var exception = rpc.NewStatus(rpc.Unknown, "Exception was thrown by handler.")

func TestPendingAppendsOfAFormerLeaderMayBeStored(t *testing.T) {
	t.Parallel()
	tooLarge := rpc.NewStatus(rpc.ResourceExhausted, "Received message exceeds the maximum configured message size.")
	refuse := func(m *rpcpb.BatchRequest, s *rpcpb.Status) *rpcpb.BatchReply {
		return &rpcpb.BatchReply{Id: m.GetId(), Result: &rpcpb.BatchReply_Error{Error: s}}
	}
	for name, test := range map[string]struct {
		end  func(c scriptedCall, first, second *rpcpb.BatchRequest) *rpc.Status
		want []messages.OperationResult
	}{
		"not the leader": {
			func(scriptedCall, *rpcpb.BatchRequest, *rpcpb.BatchRequest) *rpc.Status { return notLeader },
			[]messages.OperationResult{messages.CommitTimeout, messages.CommitTimeout},
		},
		"not ready, and the earlier append is completed": {
			func(c scriptedCall, first, second *rpcpb.BatchRequest) *rpc.Status {
				c.send(refused(second, "Server Is Not Ready"), written(first))
				<-c.Context().Done()
				return nil
			},
			[]messages.OperationResult{messages.CommitTimeout, messages.Success},
		},
		"a later part of a refused append is too large": {
			func(c scriptedCall, _, second *rpcpb.BatchRequest) *rpc.Status {
				c.send(refuse(second, &rpcpb.Status{Details: []*rpcpb.Status_Detail{{TypeUrl: "event_store.client.AccessDenied"}}}))
				return tooLarge
			},
			[]messages.OperationResult{messages.AccessDenied, messages.CommitTimeout},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPeer(t, startScripted(t, "26.1.0", script{"BatchAppend": func(c scriptedCall) *rpc.Status {
					var first, second rpcpb.BatchRequest
					c.receive(&first)
					c.receive(&second)
					return test.end(c, &first, &second)
				}}).Dial, scriptedAddr)
				p.send(1, anAppend(false))
				p.send(2, anAppend(false))
				require.Equal(t, test.want, []messages.OperationResult{p.appendResult(), p.appendResult()})
				if strings.HasPrefix(name, "not") {
					p.send(3, anAppend(false))
					p.next(messages.NotHandled)
				}
			})
		})
	}
}

func TestNoPartOfAnInvalidAppendIsSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", nil).Dial, scriptedAddr)
		for want, first := range map[string]messages.NewEvent{
			"event 0 of the append has no ID": {Type: "t"},
			"or no type":                      {ID: uuid.New()},
			"too large":                       {ID: uuid.New(), Type: strings.Repeat("t", 8<<20)}, // servers count two bytes for a character
		} {
			m := anAppend(false)
			m.Events = []messages.NewEvent{first, largeEvent(), largeEvent()}
			p.send(1, m)
			require.Contains(t, string(p.next(messages.BadRequest).Body), want)
		}
	})
}

func TestADeleteThatAProxyHasLostMayBeApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", script{"Delete": func(scriptedCall) *rpc.Status {
			return rpc.NewStatus(rpc.Internal, "stream terminated by RST_STREAM")
		}}).Dial, scriptedAddr)
		p.send(1, messages.Of(messages.DeleteStream, &pb.DeleteStream{EventStreamId: new("a")}))
		var m pb.DeleteStreamCompleted
		require.NoError(t, p.next(messages.DeleteStreamCompleted).Unmarshal(&m))
		require.Equal(t, messages.CommitTimeout, m.GetResult())
	})
}

func TestAFollowerDoesNotReportTheLastNumberOfItsLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startScripted(t, "23.10.6", script{
			"Read": func(c scriptedCall) *rpc.Status {
				if string(c.readOptions().GetStream().GetName().GetName()) == "$$a" {
					return accessDenied
				}
				c.send(notFound)
				return nil
			},
			"Append": func(c scriptedCall) *rpc.Status {
				if c.Header.Get("Requires-Leader") != "" {
					return notLeader
				}
				conflict := &rpcpb.WriteReply_Conflict{Current: &rpcpb.WriteReply_Conflict_CurrentNumber{CurrentNumber: 5}}
				c.send(&rpcpb.WriteReply{Result: &rpcpb.WriteReply_Conflict_{Conflict: conflict}})
				return nil
			},
		}), scriptedTarget, es.WithMaxAttempts(1))
		_, err := c.ReadPage(t.Context(), "a", es.Start, 10, es.RequireLeader(false))
		require.ErrorIs(t, err, es.ErrNotLeader, "the six events are new, and not deleted")
	})
}

func TestTheClientAppliesAPatternThatTheNodeCannotCompile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var readsIndex atomic.Bool
		c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			switch o := c.readOptions(); {
			case o.GetFilter().GetStreams().GetRegexp() != "":
				return exception
			case o.GetFilter() != nil:
				readsIndex.Store(true)
			case o.GetSubscribe() != nil:
				c.send(confirmation, event(1, ""))
				<-c.Context().Done()
			default:
				c.send(event(0, ""))
			}
			return nil
		}}), scriptedTarget, es.WithMaxAttempts(1))
		onlyInGo := es.StreamRegexp(`\Qa\E`)
		page, err := c.ReadPage(t.Context(), es.AllStreams, es.Start, 1, onlyInGo)
		require.NoError(t, err)
		require.Len(t, page.Events, 1)

		s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: es.AllStreams, From: es.End, Where: onlyInGo})
		require.NoError(t, err)
		_, err = s.Recv(t.Context())
		require.NoError(t, err)
		require.NoError(t, s.Close())

		_, err = c.ReadPage(t.Context(), es.AllStreams, es.Start, 1, es.StreamPrefix("$idx-ce-a"))
		require.NoError(t, err)
		require.True(t, readsIndex.Load(), "the client would find nothing")
	})
}

func TestACommitBeforeItsPrepareIsNotRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", script{"Read": func(scriptedCall) *rpc.Status { return exception }}).Dial, scriptedAddr)
		p.send(1, &messages.AllRead{Commit: 1, Prepare: 2, Count: 1})
		var page messages.AllPage
		require.NoError(t, page.Decode(p.next(messages.ReadAllEventsForwardCompleted).Body))
		require.Equal(t, messages.ReadAllError, page.Result)
	})
}

func TestTheWindowOfAFilterSkipsNoTransaction(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]uint32{
		"22.10.5": 32, "23.10.1": 32, "23.10.6": 1024, "24.2.0": 32, "24.10.4-prerelease": 1024, "25.0.0.1673-build.1": 1024,
	} {
		synctest.Test(t, func(t *testing.T) {
			var window atomic.Uint32
			var count atomic.Uint64
			c := connect(t, startScripted(t, version, script{"Read": func(c scriptedCall) *rpc.Status {
				o := c.readOptions()
				window.Store(o.GetFilter().GetMax())
				count.Store(o.GetCount())
				return nil
			}}), scriptedTarget)
			_, err := c.ReadPage(t.Context(), es.AllStreams, es.End, 5, es.Backward(), es.StreamPrefix("a"))
			require.NoError(t, err)
			require.Equal(t, want, window.Load(), version)
			if want == 32 {
				require.EqualValues(t, 32, count.Load(), "the page of the node is no larger than the count")
			}
		})
	}
}
