package atomicgrpc

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/atomicstore/atomicgrpc/atomicpb"
)

// A gRPC client aborts the whole stream if a message exceeds its size limit. gRPC does not tell the server that limit,
// so the client can send it in a header.
const (
	limitHeader  = "max-receive-bytes"
	defaultLimit = 4 << 20
	// maxText is the length to which we cut each string of an oversized reply, if dropping its events was not enough.
	// The cut strings fit in minLimit, the lowest limit that a client may set.
	maxText  = 2 << 10
	minLimit = 8 << 10
)

// limitOf returns the size in bytes of the largest message that the client accepts.
func limitOf(ctx context.Context) (int, error) {
	values := metadata.ValueFromIncomingContext(ctx, limitHeader)
	if len(values) == 0 {
		return defaultLimit, nil
	}

	limit, err := strconv.ParseInt(values[0], 10, 32)
	if err != nil || limit < minLimit {
		return 0, status.Errorf(codes.InvalidArgument, "the %s header must be a number from %d to 2147483647, got %.20q",
			limitHeader, minLimit, values[0])
	}
	return int(limit), nil
}

func (c *conversation) checkSize(m *atomicpb.AtomicStoreMessageProto) error {
	if size := proto.Size(m); size > c.limit {
		return fmt.Errorf("the reply would be %d bytes, but the client accepts only %d: use smaller scopes, or raise the client's limit "+
			"and send it in the %s header", size, c.limit, limitHeader)
	}
	return nil
}

// checkAccepted returns an error if the success reply for the request m would be too large for the client. That reply
// lists the stream's earlier events, which r must already hold, followed by the new event.
func (c *conversation) checkAccepted(m *atomicpb.StoreIfValidProto, r *atomicpb.ResultProto) error {
	return c.checkSize(resultMessage(&atomicpb.ResultProto{
		WasAccepted: new(true), ProspectiveEvent: m.GetEvent(), Meta: r.GetMeta(), ScopeId: m.ScopeId, RequestId: m.RequestId,
		StoredEventList:  append(slices.Clip(r.GetStoredEventList()), m.GetEvent()),
		StoredEventTypes: append(slices.Clip(r.GetStoredEventTypes()), m.GetEventType()),
	}))
}

// fit makes a result small enough for the client. If it is too large, fit removes its events and marks it as failed.
func (c *conversation) fit(r *atomicpb.ResultProto) *atomicpb.ResultProto {
	err := c.checkSize(resultMessage(r))
	if err == nil {
		return r
	}

	r.StoredEventList, r.StoredEventTypes = nil, nil
	if !r.GetFailed() {
		reason := err.Error()
		if r.GetReason() != "" {
			reason += "; the event was not accepted: " + r.GetReason()
		}
		r.Failed = new(true)
		r.MaybeStored = new(r.GetWasAccepted())
		r.Reason = &reason
	}

	// The reply also repeats data that the client sent us. If the reply is still too large, cut that data too.
	if c.checkSize(resultMessage(r)) != nil {
		r.ProspectiveEvent, r.Meta = nil, nil
		r.Reason, r.ScopeId, r.RequestId = shorten(r.Reason), shorten(r.ScopeId), shorten(r.RequestId)
	}
	return r
}

func shorten(text *string) *string {
	if text == nil || len(*text) <= maxText {
		return text
	}
	return new(strings.ToValidUTF8((*text)[:maxText], ""))
}
