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

// A gRPC client ends the whole stream when it gets a message above its limit, and gRPC does not tell the server this limit.
const (
	limitHeader  = "max-receive-bytes"
	defaultLimit = 4 << 20
	// maxText is how many bytes each string keeps in a result that is too large. minLimit has room for all of them.
	maxText  = 2 << 10
	minLimit = 8 << 10
)

// limitOf returns how many bytes a message to the client of a stream may have.
func limitOf(ctx context.Context) (int, error) {
	values := metadata.ValueFromIncomingContext(ctx, limitHeader)
	if len(values) == 0 {
		return defaultLimit, nil
	}
	limit, err := strconv.ParseInt(values[0], 10, 32)
	if err != nil || limit < minLimit {
		return 0, status.Errorf(codes.InvalidArgument, "the %s header must be a number from %d to 2147483647, got %.20q", limitHeader, minLimit, values[0])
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

// checkAccepted checks that the client could get the result if the event were stored. r has the earlier events.
func (c *conversation) checkAccepted(m *atomicpb.StoreIfValidProto, r *atomicpb.ResultProto) error {
	return c.checkSize(resultMessage(&atomicpb.ResultProto{
		WasAccepted: proto.Bool(true), ProspectiveEvent: m.GetEvent(), Meta: r.GetMeta(), ScopeId: m.ScopeId, RequestId: m.RequestId,
		StoredEventList:  append(slices.Clip(r.GetStoredEventList()), m.GetEvent()),
		StoredEventTypes: append(slices.Clip(r.GetStoredEventTypes()), m.GetEventType()),
	}))
}

// fit returns the result, or a failed one without the events if it is too large.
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
		r.Failed, r.MaybeStored, r.Reason = proto.Bool(true), proto.Bool(r.GetWasAccepted()), &reason
	}
	if c.checkSize(resultMessage(r)) != nil { // because of what the client has sent
		r.ProspectiveEvent, r.Meta = nil, nil
		r.Reason, r.ScopeId, r.RequestId = shorten(r.Reason), shorten(r.ScopeId), shorten(r.RequestId)
	}
	return r
}

func shorten(text *string) *string {
	if text == nil || len(*text) <= maxText {
		return text
	}
	return proto.String(strings.ToValidUTF8((*text)[:maxText], ""))
}
