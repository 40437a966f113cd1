package chieftyped

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// NewReadHandler returns a readside.Handler that decodes each event and the resulting state, and passes them to handle.
// The requirements of readside.Handler apply to handle too.
//
// The generated code for each event type must be linked into the program. An event of any other type makes the handler
// fail.
func NewReadHandler[S proto.Message](
	handle func(ctx context.Context, event proto.Message, state S, meta *chiefpb.MetaData) error,
) func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
	return func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
		event, state, err := decode[S]("event", r.GetEvent(), r.GetState())
		if err != nil {
			return err
		}
		return handle(ctx, event, state, r.GetMeta())
	}
}
