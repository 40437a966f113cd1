package bridge

import (
	"errors"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// ErrAccessDenied is eventstore.ErrAccessDenied. Dial returns it if a proxy denies access.
var ErrAccessDenied = errors.New("access denied")

// kind classifies the error of a gRPC call by what the client should do about it.
type kind uint8

const (
	noStatus  kind = iota // no error, or a local one that has no gRPC or HTTP status
	failed                // the node has rejected the request, and the error message says why
	undecided             // the node may have carried out the request
	unauthenticated
	denied    // the node has denied access
	forbidden // a proxy, rather than the database server, has denied access
	deleted   // the stream is hard-deleted
	notLeader
	notReady
	busy
	tooLarge
)

// kindOf classifies the error of a gRPC call. It also returns the gRPC status, which is nil if err has none.
func kindOf(err error) (kind, *rpc.Status) {
	if err == nil {
		return noStatus, nil
	}
	if e := asHTTPError(err); e != nil {
		return e.kind, &e.status
	}
	s, ok := errors.AsType[*rpc.Status](err)
	if !ok {
		return noStatus, nil
	}

	exception := s.Trailer("exception")
	cannotCheckLogin := s.Code == rpc.Unknown && servertext.CannotCheckLogin(s.Message)
	knowsNoLeader := s.Code == rpc.Unknown && servertext.KnowsNoLeader(s.Message)
	isMessageTooLarge := s.Code == rpc.ResourceExhausted && servertext.IsMessageTooLarge(s.Message)
	switch {
	case s.Code == rpc.Unauthenticated || cannotCheckLogin:
		return unauthenticated, s
	case s.Code == rpc.PermissionDenied:
		return denied, s
	case exception == "stream-deleted":
		return deleted, s
	case exception == "not-leader" || knowsNoLeader:
		return notLeader, s
	case s.Code == rpc.Unavailable && servertext.IsNotReady(s.Message):
		return notReady, s
	case s.Code == rpc.Unavailable && servertext.IsBusy(s.Message):
		return busy, s
	case strings.HasPrefix(exception, "maximum-append") || isMessageTooLarge:
		return tooLarge, s
	case s.Code == rpc.Aborted || s.Code == rpc.DeadlineExceeded || s.Code == rpc.Canceled ||
		s.Code == rpc.Unavailable || s.Code == rpc.ResourceExhausted || servertext.IsUnhandledException(s.Message):
		return undecided, s
	}
	return failed, s
}

// IsDenied reports whether the node has denied access.
func IsDenied(err error) bool { return hasKind(err, denied) }

// IsDeleted reports whether the stream of a call is hard-deleted.
func IsDeleted(err error) bool { return hasKind(err, deleted) }

// IsUnauthenticated reports whether the credentials of a call were rejected.
func IsUnauthenticated(err error) bool { return hasKind(err, unauthenticated) }

func hasKind(err error, want kind) bool {
	kind, _ := kindOf(err)
	return kind == want
}

// RejectionText returns why the node has rejected a request, if the error has no more specific meaning.
func RejectionText(err error) (text string, isRejected bool) {
	kind, status := kindOf(err)
	if kind != failed {
		return "", false
	}
	return status.Message, true
}

// rejectionOf converts an error into the generic TCP reply (NotHandled, BadRequest or NotAuthenticated) that replaces
// the command's normal reply.
//
// Beware that an error with an unknown outcome also becomes NotHandled, which makes the client retry. The change could
// then be applied twice, so code that writes must deal with such errors itself.
func rejectionOf(err error) messages.Request {
	kind, s := kindOf(err)
	switch kind {
	case noStatus:
		return messages.Raw(messages.BadRequest, []byte(err.Error()))
	case unauthenticated:
		return messages.Raw(messages.NotAuthenticated, []byte(s.Message))
	case notLeader:
		return messages.Of(messages.NotHandled, &pb.NotHandled{
			Reason:         pb.NotHandled_NotLeader.Enum(),
			AdditionalInfo: leaderInfo(s),
		})
	case notReady, busy, undecided:
		m := &pb.NotHandled{Reason: pb.NotHandled_TooBusy.Enum()}
		// Use NotReady if the node is unavailable, because it makes a cluster client look for another node.
		isUnavailable := kind == undecided && s.Code == rpc.Unavailable
		if kind == notReady || isUnavailable {
			m.Reason = pb.NotHandled_NotReady.Enum()
		}
		// Pass the error text along in AdditionalInfo. Only "not leader" replies use that field, so it is free here.
		if kind == undecided || asHTTPError(err) != nil {
			m.AdditionalInfo = []byte(s.Message)
		}
		return messages.Of(messages.NotHandled, m)
	case denied, forbidden:
		return messages.Raw(messages.BadRequest, []byte(tcpext.Denied.Text(s.Message)))
	case tooLarge:
		return messages.Raw(messages.BadRequest, []byte(tcpext.TooLarge.Text(s.Message)))
	default:
		return messages.Raw(messages.BadRequest, []byte(s.Message))
	}
}

// leaderInfo encodes the leader's address from a "not leader" status for the TCP protocol, or returns nil if the status
// has no address. gRPC reports only the leader's HTTP address, so we put it into the TCP fields too.
func leaderInfo(s *rpc.Status) []byte {
	host := s.Trailer("leader-endpoint-host")
	number, err := strconv.ParseUint(s.Trailer("leader-endpoint-port"), 10, 16)
	if host == "" || err != nil {
		return nil
	}
	port := int32(number)
	info, _ := proto.Marshal(&pb.LeaderInfo{ // cannot fail: no field of this message can be invalid
		ExternalTcpAddress:       &host,
		ExternalTcpPort:          &port,
		ExternalSecureTcpAddress: &host,
		ExternalSecureTcpPort:    &port,
		HttpAddress:              &host,
		HttpPort:                 &port,
	})
	return info
}

// unknownOutcome returns the error for a request that the server may or may not have applied. Use it for commands whose
// TCP reply cannot express "outcome unknown". This library's client gets a special error with that meaning. A
// third-party client would take any reply for a rejection, so we send none and let it time out.
func (b *Bridge) unknownOutcome(s *rpc.Status) error {
	if !b.cfg.OwnClient {
		return ErrNoReply
	}
	return tcpext.CallEnded.Errorf("%s", s.Message)
}

// reject sends the client the reply for a request that failed with err. For ErrNoReply it sends nothing.
func (b *Bridge) reject(id messages.ID, err error) {
	if !errors.Is(err, ErrNoReply) {
		b.reply(id, rejectionOf(err))
	}
}
