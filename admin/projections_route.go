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

// projectionRequest holds both the HTTP and the gRPC form of a request about one projection.
type projectionRequest struct {
	request    // for HTTP
	name       string
	rpcMethod  string
	rpcOptions []byte                    // the "options" field of the gRPC message, encoded
	beforeRPC  func(leader *Admin) error // if set, runs before the gRPC call and may add to rpcOptions

	hasMetadata, hasEngine2 bool
}

// named encodes a projection's name as protobuf field 1, which is where a gRPC request's options expect it.
func named(name string) []byte { return wire.AppendString(nil, 1, name) }

// maxProjectionName keeps the HTTP request line below the servers' limit of 8 KiB, even if every byte is escaped.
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

// misread matches projection names that a server would mistake for another name in a URL path, such as "a%41" or
// "a/../b". All servers unescape the path twice, and resolve "." and ".." in it.
var misread = lazy.Regexp(`%[[:xdigit:]]{2}|(^|/)\.\.?(/|$)`)

// isPlain reports whether a projection name is safe in a URL path on every server version.
func isPlain(name string) bool { return fitsInPath(name) && !misread().MatchString(name) }

// doProjection sends a projection request over HTTP if possible, and otherwise over gRPC.
func (a *Admin) doProjection(ctx context.Context, r *projectionRequest) error {
	if err := checkProjectionName(r.name); err != nil {
		return invalid(r.op, err)
	}

	r.textErrors = true
	// Prefer HTTP: every server version has it, followers forward it to the leader, and its errors give a reason.
	if isPlain(r.name) && !r.hasMetadata && !r.hasEngine2 {
		return a.do(ctx, r.request)
	}

	// Support for newer options, and for special characters in the projection's name, depends on the server's version.
	var info Info
	if err := a.do(ctx, request{op: r.op, method: http.MethodGet, path: "/info", into: &info}); err != nil {
		return err
	}

	unsupported := func(what, version string) error {
		return a.failed(r.op, "", fmt.Errorf("%w: %s requires version %s, but the server runs %s",
			ErrUnsupported, what, version, info.Version))
	}
	switch {
	case r.hasMetadata && !info.IsAtLeast(26, 2, 0): // older servers would ignore these options
		return unsupported("projection metadata", "26.2")
	case r.hasEngine2 && !info.IsAtLeast(26, 1, 0):
		return unsupported("engine 2", "26.1")
	case isPlain(r.name) && !r.hasMetadata:
		return a.do(ctx, r.request)
	case info.IsAtLeast(22, 10, 0): // use gRPC, because this name or metadata cannot be sent safely over HTTP
		return a.callLeader(ctx, r, info)
	}

	// Before version 22.10 we have to use HTTP, which puts the name in the URL. The server can misread it there, taking
	// "a%41" for "aA", and act on the wrong projection. Refuse such names.
	isMisread := misread().MatchString(r.name) || (!info.IsAtLeast(20, 0, 0) && strings.ContainsAny(r.name, `?#\`))
	if r.rpcMethod == "Create" || isMisread {
		return unsupported(`a name with / \ ? # or %`, "22.10")
	}
	return a.do(ctx, r.request)
}

// callLeader sends a projection request to the cluster's leader over gRPC. info describes the Admin's current node.
func (a *Admin) callLeader(ctx context.Context, r *projectionRequest, info Info) error {
	leader := a
	if !gossipdoc.IsLeader(info.State) { // a node that is not the leader would never reply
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
		op:     r.op,
		method: http.MethodPost,
		path:   "/event_store.client.projections.Projections/" + r.rpcMethod,
		isRPC:  true,
		body:   rpc.EndMessage(wire.AppendBytes(rpc.BeginMessage(nil), 1, r.rpcOptions), 0),
		into:   r.into,
	})
}

// findLeader returns a copy of the Admin that talks to the cluster's leader.
func (a *Admin) findLeader(ctx context.Context, op string, info Info) (*Admin, error) {
	if !a.isCluster { // the user configured one node, so do not send its credentials to a different one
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

// encodeMetadata encodes metadata as a protobuf field of type map<string, google.protobuf.Value>. It returns nil for an
// empty map.
func encodeMetadata(field protowire.Number, metadata map[string]any) (b []byte, err error) {
	for _, key := range slices.Sorted(maps.Keys(metadata)) {
		encoded, err := encodeValue(metadata[key])
		if err == nil && !utf8.ValidString(key) {
			err = errors.New("the key is not valid UTF-8")
		}
		if err != nil {
			return nil, fmt.Errorf("metadata key %q: %w", key, err)
		}
		b = wire.AppendBytes(b, field, wire.AppendBytes(wire.AppendString(nil, 1, key), 2, encoded))
		if len(b) > MaxQuerySize {
			return nil, fmt.Errorf("the metadata is larger than %d bytes", MaxQuerySize)
		}
	}
	return b, nil
}

// encodeValue encodes v as a google.protobuf.Value, by way of its JSON form.
func encodeValue(v any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var value structpb.Value
	if err := value.UnmarshalJSON(text); err != nil {
		return nil, err
	}
	return proto.Marshal(&value)
}

// rpcStatuses maps the gRPC codes that mean a definite rejection to the equivalent HTTP statuses.
var rpcStatuses = map[rpc.Code]int{
	rpc.InvalidArgument:    http.StatusBadRequest,
	rpc.FailedPrecondition: http.StatusBadRequest,
	rpc.Unauthenticated:    http.StatusUnauthorized,
	rpc.PermissionDenied:   http.StatusForbidden,
	rpc.NotFound:           http.StatusNotFound,
	rpc.AlreadyExists:      http.StatusConflict,
	rpc.Unimplemented:      http.StatusNotImplemented,
}

// rpcOutcome translates a gRPC reply into an HTTP status, reason and body, so that both protocols are handled alike.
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

	// Most rejections have the gRPC code Unknown, so look for the cause in their text: "... received Conflict instead".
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

// decodeValue converts the google.protobuf.Value in field 1 of a message to JSON.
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
