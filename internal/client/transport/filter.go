package transport

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// WithFilter makes a filtered request for $all. It first calls do(true), which sends a request for the server to
// filter. Servers before 20.6 reply with BadRequest. In that case, and for later requests on the same connection,
// WithFilter calls do(false), which must send the request without the filter and filter the events itself.
//
// Over gRPC a rejection applies only to its own request, because a later filter may name an index, in which the client
// would find nothing. A pattern that is rejected over TCP also affects only its own request.
//
// cannotFilter is nil if the client can apply the filter. Otherwise WithFilter returns it in place of calling do(false).
func (t *Transport) WithFilter(cannotFilter error, do func(serverFilters bool) error) error {
	c, refusal := t.live.Load(), "servers before 20.6 do not filter"
	if c == nil || t.unfiltered.Load() != c {
		err := do(true)
		if !errors.Is(err, ErrBadRequest) || errors.Is(err, ErrMayPass) || errors.Is(err, ErrAccessDenied) {
			return err
		}
		switch {
		case t.GRPC:
			refusal = strings.TrimSuffix(err.Error(), ".")
		case errors.Is(err, ErrPatternRefused):
			refusal = "the server cannot compile the pattern as a .NET regular expression"
		default:
			t.unfiltered.Store(c) // the next connection may be to a newer server
		}
	}
	if cannotFilter != nil {
		return fmt.Errorf("%s, and the client cannot apply the filter itself: %w", refusal, cannotFilter)
	}
	return do(false)
}

// refusesFilter reports whether a reply denies a filtered read of $all. Servers from 20.6 on then send the reply to a
// read without a filter.
func refusesFilter(request, reply messages.Command) bool {
	return request == messages.FilteredReadAllEventsForward && reply == messages.ReadAllEventsForwardCompleted ||
		request == messages.FilteredReadAllEventsBackward && reply == messages.ReadAllEventsBackwardCompleted
}

// KnowsFilters reports whether the server can filter $all, which means that its version is 20.6 or later.
func (t *Transport) KnowsFilters(ctx context.Context) (bool, error) {
	for {
		c, err := t.waitForConnection(ctx)
		if err != nil {
			return false, err
		}
		known, err := t.knowsFilters(ctx, c)
		if !errors.Is(err, conn.ErrLost) {
			return known, err
		}
	}
}

func (t *Transport) knowsFilters(ctx context.Context, c *conn.Conn) (bool, error) {
	if t.GRPC {
		return true, nil
	}
	if t.unfiltered.Load() == c {
		return false, nil
	}
	reply := make(filterWaiter, 1)
	if err := c.Call(c.NextTicket(), filteredProbe, nil, reply, false); err != nil {
		return false, err
	}
	select {
	case err := <-reply:
		if errors.Is(err, errFiltersUnknown) {
			t.unfiltered.Store(c)
			return false, nil
		}
		return err == nil, err
	case <-ctx.Done():
		return false, pause.ContextError(ctx, nil)
	}
}

// filteredProbe is a request that only servers from 20.6 on know.
var filteredProbe = messages.Of(messages.FilteredReadAllEventsForward, &pb.FilteredReadAllEvents{
	CommitPosition: proto.Int64(0), PreparePosition: proto.Int64(0), MaxCount: proto.Int32(1), MaxSearchWindow: proto.Int32(1),
	ResolveLinkTos: proto.Bool(false), RequireLeader: proto.Bool(false),
	Filter: &pb.Filter{Context: pb.Filter_StreamId.Enum(), Type: pb.Filter_Prefix.Enum(), Data: []string{"x"}},
})

// errFiltersUnknown says that a server is older than 20.6.
var errFiltersUnknown = errors.New("the server does not support filters")

// filterWaiter gets nil when the server knows filteredProbe, and errFiltersUnknown when it does not.
type filterWaiter chan error

// Reply implements conn.Waiter.
func (w filterWaiter) Reply(command messages.Command, _ []byte) {
	if command == messages.BadRequest {
		w <- errFiltersUnknown
		return
	}
	w <- nil
}

// End implements conn.Waiter.
func (w filterWaiter) End(err error) { w <- err }
