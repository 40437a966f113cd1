package subscription

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// A server writes its indexes after the log. So the pages of an index can end long before the confirmed position, and the
// events in between arrive as new ones. That holds only for the node that has confirmed: another one may be further behind, so
// checkPage subscribes again after a new connection.

func (s *Subscription) followsIndex() bool { return index.Of(s.serverFilter) != "" }

// openIndex is openExchange for an index, which the client cannot apply in place of the server.
func (s *Subscription) openIndex(ctx context.Context, session transport.Session) (*transport.Exchange, eventstore.Checkpoint, error) {
	if !session.Protocol().Indexes {
		return nil, eventstore.Checkpoint{}, index.NeedsGRPC(index.Of(s.serverFilter))
	}
	s.serverFilters = true
	return s.openOnce(ctx, session)
}

// resumesIndex reports whether err is about a missing index that the caller has followed before, because it has a position. The
// node may still be loading that index. For other callers, the name is probably wrong.
func (s *Subscription) resumesIndex(err error) bool {
	_, isPosition := s.from.Position()
	return isPosition && resubscribe.IsNoIndex(err)
}
