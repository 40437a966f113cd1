package atomicgrpc_test

import (
	"io"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/atomicstore/atomicgrpc/atomicpb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type config = atomicstore.Config[typed.Raw]

func bubble(t *testing.T, test func(t *testing.T, es *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)) })
}

// failure requires that the next message is a failed result with a reason.
func (c *client) failure(reason string) *atomicpb.ResultProto {
	c.t.Helper()
	result := c.next().GetResult()
	require.True(c.t, result.GetFailed())
	require.Contains(c.t, result.GetReason(), reason)
	return result
}

func TestAClientSeesNoOtherStream(t *testing.T) {
	bubble(t, func(t *testing.T, es *eventstore.Client) {
		c := serveOn(t, es, config{})()
		m := &atomicpb.StoreIfValidProto{ScopeId: new("1"), EventType: new("$>"), Event: []byte("0@other")}
		require.NoError(t, c.Send(&atomicpb.AtomicStoreMessageProto{Message: &atomicpb.AtomicStoreMessageProto_StoreIfValid{StoreIfValid: m}}))
		c.failure("are reserved for the server")

		_, err := es.AppendOne(t.Context(), "other", eventstore.NoStream, eventstore.JSONEvent("noted", "secret"))
		require.NoError(t, err)
		_, err = es.AppendOne(t.Context(), "lot-1", eventstore.NoStream, eventstore.EventData{Type: "$>", Data: m.GetEvent()})
		require.NoError(t, err)
		c.query("1")
		require.Equal(t, []string{"0@other"}, texts(c.next().GetResult().GetStoredEventList()))
		c.store("1", "", "a")
		require.Equal(t, []string{"0@other"}, texts(c.next().GetValidationRequest().GetPastEvents()))
	})
}

func TestNoMessageIsLargerThanTheClientAccepts(t *testing.T) {
	bubble(t, func(t *testing.T, es *eventstore.Client) {
		c, event := serveOn(t, es, config{}, "max-receive-bytes", "10000")(), strings.Repeat("x", 4000)
		c.store("1", "first", event)
		c.decide(c.next().GetValidationRequest(), true, "", nil)
		require.False(t, c.next().GetResult().GetFailed())
		c.store("1", "", event)
		require.False(t, c.failure("the client accepts only 10000").GetMaybeStored())
		c.store("1", "first", event+event)
		require.True(t, c.failure("the client accepts only 10000").GetWasAccepted())
		c.store("1", "", "a")
		c.decide(c.next().GetValidationRequest(), false, strings.Repeat("no", 10_000), nil)
		require.Less(t, proto.Size(c.failure("not accepted: nono")), 10_000)

		_, err := es.AppendOne(t.Context(), "lot-1", 0, eventstore.JSONEvent("bid", event+event))
		require.NoError(t, err, "the scope has only the first event")
		c.query("1")
		require.Empty(t, c.failure("the client accepts only 10000").GetStoredEventList())

		_, err = serveOn(t, es, config{}, "max-receive-bytes", "1")().Recv()
		require.Equal(t, codes.InvalidArgument, status.Code(err))
	})
}

func TestTheDefaultLimitIsThatOfGRPC(t *testing.T) {
	bubble(t, func(t *testing.T, es *eventstore.Client) {
		c := serveOn(t, es, config{})()
		c.store("1", "", strings.Repeat("x", 2<<20)) // a result has it twice
		c.failure("the client accepts only 4194304")
	})
}

func TestResultsArriveAfterTheClientHasClosedItsSide(t *testing.T) {
	bubble(t, func(t *testing.T, es *eventstore.Client) {
		c := serveOn(t, es, config{})()
		c.store("decided", "", "a")
		c.decide(c.next().GetValidationRequest(), true, "", nil)
		c.query("query")
		c.store("undecided", "", "a")
		require.NoError(t, c.CloseSend())
		failed := make(map[string]bool)
		for len(failed) < 3 {
			if r := c.next().GetResult(); r != nil {
				failed[r.GetScopeId()] = r.GetFailed()
				require.Equal(t, r.GetScopeId() == "decided", r.GetWasAccepted())
			}
		}
		require.Equal(t, map[string]bool{"decided": false, "query": false, "undecided": true}, failed)
		_, err := c.Recv()
		require.ErrorIs(t, err, io.EOF)
	})
}

func TestOneRequestTooManyEndsNoOther(t *testing.T) {
	bubble(t, func(t *testing.T, es *eventstore.Client) {
		c := serveOn(t, es, config{Timeout: time.Hour})()
		c.store("1", "", "a")
		first := c.next().GetValidationRequest()
		for n := range 1000 {
			c.store("1", strconv.Itoa(n), "a")
		}
		require.Equal(t, "999", c.failure("1000 requests are in progress").GetRequestId())
		c.decide(first, true, "", nil)
		result := c.next().GetResult()
		if result == nil { // the next validation was faster
			result = c.next().GetResult()
		}
		require.True(t, result.GetWasAccepted())
	})
}

func TestAPanicOfTheServiceFailsOneRequest(t *testing.T) {
	for _, end := range []func(){func() { panic("a mistake") }, runtime.Goexit} {
		bubble(t, func(t *testing.T, es *eventstore.Client) {
			c := serveOn(t, es, config{Scope: func(typed.Raw) string { end(); return "" }})()
			c.store("1", "", "a")
			c.failure("the service panicked")
			c.query("1")
			require.False(t, c.next().GetResult().GetFailed())
		})
	}
}
