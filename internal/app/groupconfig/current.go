package groupconfig

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// Current is like Find, but does not return the filter. Over gRPC it queries the running group, which any user may do.
func Current(ctx context.Context, c *eventstore.Client, stream, name string, opts ...eventstore.CallOption) (*Group, error) {
	if !private.Session(c).Protocol().GroupInfo {
		return Find(ctx, c, stream, name, opts...)
	}

	reply, err := c.Call(ctx, tcpext.GroupInfoRequest(stream, name), opts...)
	if err != nil {
		return nil, err
	}
	info, denied, err := tcpext.ParseGroupInfo(reply.Body)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	case denied:
		return nil, eventstore.ErrAccessDenied
	case info == nil:
		return nil, nil
	}

	g := &Group{Settings: Settings{
		Stream:          stream,
		Name:            name,
		ResolveLinks:    info.GetResolveLinks(),
		Statistics:      info.GetStatistics(),
		MessageTimeout:  int64(info.GetTimeoutMs()),
		MaxRetries:      int(info.GetMaxRetries()),
		LiveBuffer:      int(info.GetLiveBuffer()),
		Buffer:          int(info.GetBuffer()),
		ReadBatch:       int(info.GetReadBatch()),
		CheckpointAfter: int64(info.GetCheckpointAfterMs()),
		CheckpointMin:   int(info.GetCheckpointMin()),
		CheckpointMax:   int(info.GetCheckpointMax()),
		MaxSubscribers:  int(info.GetMaxConsumers()),
		Strategy:        info.GetStrategy(),
	}}
	g.Busy = len(info.GetConsumers()) > 0 || info.GetTotal() > 0
	g.Unfinished = int(info.GetRetrying() + max(info.GetInFlight(), info.GetOutstanding()))
	g.memory = memory{
		deliveries: info.GetTotal(),
		unanswered: int64(info.GetRetrying()) + int64(info.GetOutstanding()),
		unsent:     int64(info.GetBuffered()),
		checkpoint: info.GetCheckpoint(),
		lastKnown:  info.GetLastKnown(),
	}
	g.From, g.Err = ParseStart(info.GetStartFrom())
	return g, nil
}
