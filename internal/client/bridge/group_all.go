package bridge

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Our client uses the usual commands for a group on $all. The requests that create or update it have these further
// fields, and the events of all groups have the first two.
const (
	fieldCommit = 3 + iota
	fieldPrepare
	fieldFilter
)

// fieldOfAll is the number of the field that holds the three above in a request. No version of the TCP protocol has it.
const fieldOfAll = 1000

// AddStartAndFilter completes a request that creates or updates a group on $all. from is -1/-1 for the end, and filter
// may be nil.
func AddStartAndFilter(m proto.Message, from Position, filter *pb.Filter) {
	fields := appendPosition(nil, from)
	if filter != nil {
		encoded, _ := proto.Marshal(filter) // eventstore.Filter sets all required fields
		fields = wire.AppendBytes(fields, fieldFilter, encoded)
	}
	m.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, fieldOfAll, protowire.BytesType), fields))
}

func appendPosition(b []byte, p Position) []byte {
	return wire.AppendInt(wire.AppendInt(b, fieldCommit, p.Commit), fieldPrepare, p.Prepare)
}

// PositionIn returns the position in an event of a group, or in the further fields of a request.
func PositionIn(body []byte) (p Position) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		switch {
		case f.Is(fieldCommit, wire.Varint):
			p.Commit = int64(f.Number)
		case f.Is(fieldPrepare, wire.Varint):
			p.Prepare = int64(f.Number)
		}
	}
	return p
}

// isAll reports whether a request is for a group on $all. Other clients name a stream, as they do over TCP.
func (b *Bridge) isAll(stream string) bool { return b.cfg.OwnClient && stream == "$all" }

// startAndFilter is the opposite of AddStartAndFilter.
func (b *Bridge) startAndFilter(m proto.Message) (*rpcpb.GroupChange_OnAll, error) {
	unknown := m.ProtoReflect().GetUnknown()
	number, _, n := protowire.ConsumeTag(unknown)
	if number != fieldOfAll {
		return nil, fmt.Errorf("%w: a group on $all has no start; use package persistent", messages.ErrMalformed)
	}
	fields, _ := protowire.ConsumeBytes(unknown[n:])
	all := &rpcpb.GroupChange_OnAll{Selection: &rpcpb.GroupChange_OnAll_NoFilter{}}
	f := wire.Fields{Rest: fields}
	for f.Next() {
		if f.Is(fieldFilter, wire.Text) {
			var filter pb.Filter
			f.Err = proto.Unmarshal(f.Bytes, &filter)
			all.Selection = &rpcpb.GroupChange_OnAll_Filter{Filter: b.filterOf(&filter, serverPage)}
		}
	}
	switch from := PositionIn(fields); from {
	case Position{}:
		all.From = &rpcpb.GroupChange_OnAll_Start{}
	case endOfAll:
		all.From = &rpcpb.GroupChange_OnAll_End{}
	default:
		all.From = &rpcpb.GroupChange_OnAll_Position{Position: &rpcpb.Position{Commit: uint64(from.Commit), Prepare: uint64(from.Prepare)}}
	}
	return all, f.Err
}
