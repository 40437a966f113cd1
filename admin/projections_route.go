package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/lazy"
	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// Requests for projections use the HTTP API, which all versions have, which followers forward, and whose failures say
// why. It has no place for metadata, and servers misread some names in a path. Such requests are gRPC calls to the leader.

// projectionRequest is a request about one projection, in the forms of both protocols.
type projectionRequest struct {
	request // for HTTP
	name    string

	rpcMethod  string
	rpcOptions []byte                    // the encoded field options of the message
	beforeRPC  func(leader *Admin) error // optional; it may add to rpcOptions

	hasMetadata, hasEngine2 bool
}

// named returns options of a gRPC call that have only the name.
func named(name string) []byte { return wire.AppendString(nil, 1, name) }

// maxProjectionName keeps the line of a request below the 8 KiB that servers allow, even if each byte is escaped.
const maxProjectionName = 2000

func checkProjectionName(name string) error {
	switch {
	case name == "":
		return errors.New("the projection name is empty")
	case len(name) > maxProjectionName:
		return fmt.Errorf("the projection name is %d bytes long, but at most %d are allowed", len(name), maxProjectionName)
	case !utf8.ValidString(name):
		return errors.New("the projection name is not valid UTF-8")
	}
	return nil
}

// misread finds the names that all servers take for another one, because they clean a path and unescape it twice.
var misread = lazy.Regexp(`%[[:xdigit:]]{2}|(^|/)\.\.?(/|$)`)

// isPlain reports whether all servers understand the name of a projection in a path.
func isPlain(name string) bool { return fitsInPath(name) && !misread().MatchString(name) }

// doProjection sends a request with the protocol that can express it.
func (a *Admin) doProjection(ctx context.Context, r *projectionRequest) error {
	if err := checkProjectionName(r.name); err != nil {
		return invalid(r.op, err)
	}
	r.textErrors = true
	if isPlain(r.name) && !r.hasMetadata && !r.hasEngine2 {
		return a.do(ctx, r.request)
	}
	var info Info
	if err := a.do(ctx, request{op: r.op, method: http.MethodGet, path: "/info", into: &info}); err != nil {
		return err
	}
	unsupported := func(what, version string) error {
		return a.failed(r.op, "", fmt.Errorf("%w: %s requires version %s, but the server runs %s", ErrUnsupported, what, version, info.Version))
	}
	switch {
	case r.hasMetadata && !info.IsAtLeast(26, 2, 0): // older servers would ignore these options
		return unsupported("projection metadata", "26.2")
	case r.hasEngine2 && !info.IsAtLeast(26, 1, 0):
		return unsupported("engine 2", "26.1")
	case isPlain(r.name) && !r.hasMetadata:
		return a.do(ctx, r.request)
	case info.IsAtLeast(22, 10, 0):
		return a.callLeader(ctx, r, info)
	case r.rpcMethod == "Create", misread().MatchString(r.name), !info.IsAtLeast(20, 0, 0) && strings.ContainsAny(r.name, `?#\`):
		return unsupported(`a name with / \ ? # or %`, "22.10")
	}
	return a.do(ctx, r.request) // the server does not take the name for that of another projection
}

// callLeader makes the gRPC call of a request. info is that of the first node.
func (a *Admin) callLeader(ctx context.Context, r *projectionRequest, info Info) error {
	leader := a
	if !gossipdoc.IsLeader(info.State) { // any other node never replies to the call
		var err error
		if leader, err = a.findLeader(ctx, r.op, info); err != nil {
			return err
		}
	}
	if r.beforeRPC != nil {
		if err := r.beforeRPC(leader); err != nil {
			return err
		}
	}
	return leader.do(ctx, request{
		op: r.op, method: http.MethodPost, path: "/event_store.client.projections.Projections/" + r.rpcMethod, isRPC: true,
		body: rpc.EndMessage(wire.AppendBytes(rpc.BeginMessage(nil), 1, r.rpcOptions), 0), into: r.into,
	})
}

// findLeader returns a copy of a for the leader. The credentials for a single node do not go to another one.
func (a *Admin) findLeader(ctx context.Context, op string, info Info) (*Admin, error) {
	if !a.isCluster {
		cluster := "kurrentdb+discover://" + a.side.Addrs[0]
		if a.side.TLS == nil {
			cluster += "?tls=false"
		}
		return nil, a.failed(op, "", fmt.Errorf("%w: the node is in state %s and does not forward this request; "+
			"connect to the cluster instead, as in %s", eventstore.ErrNotLeader, info.State, cluster))
	}
	gossip, err := a.Gossip(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(gossip.Members, func(m Member) bool { return m.Alive && gossipdoc.IsLeader(m.State) })
	if i < 0 {
		return nil, a.failed(op, "", fmt.Errorf("%w: the cluster has no leader", eventstore.ErrNotReady))
	}
	return a.at(op, &gossip.Members[i])
}

// encodeMetadata returns the entries of a map<string, google.protobuf.Value>, or nil if there are none.
func encodeMetadata(field protowire.Number, metadata map[string]any) (b []byte, err error) {
	for _, key := range slices.Sorted(maps.Keys(metadata)) {
		var value structpb.Value
		encoded, err := json.Marshal(metadata[key])
		if err == nil {
			err = value.UnmarshalJSON(encoded)
		}
		if err == nil {
			encoded, err = proto.Marshal(&value)
		}
		if err == nil && !utf8.ValidString(key) {
			err = errors.New("the key is not valid UTF-8")
		}
		if err != nil {
			return nil, fmt.Errorf("metadata key %q: %w", key, err)
		}
		if b = wire.AppendBytes(b, field, wire.AppendBytes(wire.AppendString(nil, 1, key), 2, encoded)); len(b) > MaxQuerySize {
			return nil, fmt.Errorf("the metadata is larger than %d bytes", MaxQuerySize)
		}
	}
	return b, nil
}

// rpcStatuses has the HTTP status for each status of gRPC that says that a call was refused.
var rpcStatuses = map[rpc.Code]int{
	rpc.InvalidArgument:    http.StatusBadRequest,
	rpc.FailedPrecondition: http.StatusBadRequest,
	rpc.Unauthenticated:    http.StatusUnauthorized,
	rpc.PermissionDenied:   http.StatusForbidden,
	rpc.NotFound:           http.StatusNotFound,
	rpc.AlreadyExists:      http.StatusConflict,
	rpc.Unimplemented:      http.StatusNotImplemented,
}

// rpcOutcome converts the reply to a gRPC call into that of the HTTP API.
func rpcOutcome(reply *http.Response, body []byte, hasValue bool) (status int, reason string, value []byte, err error) {
	s := rpc.FinalStatus(reply)
	switch {
	case s == nil || s.Code == rpc.OK && (len(body) < rpc.HeadSize || body[0] != 0):
		return 0, "", nil, fmt.Errorf("%w: not a gRPC reply", eventstore.ErrProtocol)
	case s.Code == rpc.OK && hasValue:
		value, err = decodeValue(body[rpc.HeadSize:])
		return http.StatusOK, "", value, err
	case s.Code == rpc.OK:
		return http.StatusOK, "", nil, nil
	case rpcStatuses[s.Code] != 0:
		return rpcStatuses[s.Code], s.Message, nil, nil
	}
	// Most refusals have the status Unknown, and a message that names the reply of the server's projection manager.
	for name, status := range map[string]int{
		"Conflict": http.StatusConflict, "NotFound": http.StatusNotFound, "NotAuthorized": http.StatusForbidden,
		"OperationFailed": http.StatusInternalServerError,
	} {
		if servertext.IsProjectionReply(s.Message, name) {
			return status, s.Message, nil, nil
		}
	}
	return 0, "", nil, s
}

// decodeValue returns the first field of a message, a google.protobuf.Value, as JSON.
func decodeValue(message []byte) ([]byte, error) {
	var value structpb.Value
	f := wire.Fields{Rest: message}
	for f.Next() && f.Err == nil {
		if f.Is(1, wire.Text) {
			if err := proto.Unmarshal(f.Bytes, &value); err != nil {
				return nil, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
			}
		}
	}
	if f.Err != nil {
		return nil, fmt.Errorf("%w: %w", eventstore.ErrProtocol, f.Err)
	}
	return json.Marshal(value.AsInterface())
}
