package bridge

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// These are the two gRPC methods that append to several streams atomically. We prefer AppendRecords, but servers from
// 25.1 to 26.0.2 have only AppendSession. That method takes one message per stream, and each message must contain
// events. So it cannot check the version of a stream without also writing to it.
const (
	serviceSeveral = "kurrentdb.protocol.v2.streams.StreamsService"
	methodRecords  = "/" + serviceSeveral + "/AppendRecords"
	methodSession  = "/" + serviceSeveral + "/AppendSession"
)

// maxRecordsBody is the server's fixed size limit for a unary gRPC request, imposed by its web framework. We check it
// before sending, because the server's own error would leave it unclear whether anything was stored.
const maxRecordsBody = 30_000_000

// severalFeatures describes a node's support for atomic appends to several streams.
type severalFeatures struct {
	method       string // the gRPC method to call; "" if the node has no usable one
	unicodeTypes bool
}

// severalFeaturesOf chooses the gRPC method for appends to several streams by the node's version and advertised API.
func severalFeaturesOf(features *rpcpb.Features) *severalFeatures {
	has := func(method string) bool {
		return slices.ContainsFunc(features.GetMethods(), func(m *rpcpb.Features_Method) bool {
			return strings.EqualFold("/"+m.GetService()+"/"+m.GetName(), method)
		})
	}
	v := parseVersion(features.GetVersion())
	hasUnlistedRecords := !has(methodSession) && v.since(26, 1, 0)
	switch {
	case has(methodRecords) || hasUnlistedRecords:
		return &severalFeatures{method: methodRecords, unicodeTypes: v.since(26, 1, 0)}
	// Exclude 25.1.0, whose appends are not always atomic. If an append rolls over to a new log file, that version
	// indexes only the last stream's events, and readers of the other streams miss theirs.
	case has(methodSession) && v != version{25, 1, 0}:
		return &severalFeatures{method: methodSession}
	}
	return new(severalFeatures)
}

// featureError says what a node lacks for an append to several streams. The node has stored nothing.
type featureError string

func (e featureError) Error() string { return tcpext.Unsupported.Text(string(e)) }

func lacks(format string, args ...any) error { return featureError(fmt.Sprintf(format, args...)) }

// encode converts the body of an AppendStreams frame into the request body for the node's gRPC method. It returns a
// featureError if the node cannot serve the append.
func (f *severalFeatures) encode(request []byte) ([]byte, error) {
	if f.method == "" {
		return nil, lacks("atomic appends to several streams on servers before 25.1.1; " +
			"upgrade the server, preferably to 26.1, or append to each stream")
	}

	var m rpcpb.SeveralRequest
	// Servers before 26.1 accept only ASCII event types, and some also need the request in an older format. Decode it
	// so that we can check and convert it below. Newer servers get the bytes as they are.
	if !f.unicodeTypes {
		if err := proto.Unmarshal(request, &m); err != nil {
			return nil, err
		}
	}
	for _, r := range m.GetRecords() {
		if name := r.GetSchema().GetName(); strings.ContainsFunc(name, func(c rune) bool { return c > unicode.MaxASCII }) {
			return nil, lacks("non-ASCII event types, such as %.100q, in an append to several streams on servers before 26.1; "+
				"upgrade the server, or use Append", name)
		}
	}

	if f.method == methodSession {
		return encodeSession(&m)
	}
	size := rpc.HeadSize + len(request)
	if size > maxRecordsBody {
		return nil, tcpext.TooLarge.Errorf("the append takes %d bytes, but servers accept at most %d for several streams",
			size, maxRecordsBody)
	}
	return rpc.EndMessage(append(rpc.BeginMessage(nil), request...), 0), nil
}

// encodeSession encodes all requests of an AppendSession call as one body. Send it with a known length, so that the
// server can detect truncation. Without one, the server would store whatever has arrived when the body ends.
func encodeSession(m *rpcpb.SeveralRequest) (body []byte, err error) {
	var parts []*rpcpb.SessionPart
	byName := make(map[string]*rpcpb.SessionPart)
	for _, r := range m.GetRecords() {
		stream := r.GetStream()
		p := byName[stream]
		if p == nil {
			// Say "any version" explicitly, or the server's errors would wrongly claim that we expected version 0.
			p = &rpcpb.SessionPart{Stream: stream, Expected: new(int64(expectAny))}
			byName[stream], parts = p, append(parts, p)
		}
		if p != parts[len(parts)-1] {
			return nil, lacks("events for %.200q before and after those of another stream on servers before 26.0.3; "+
				"upgrade the server, or put the events of each stream together", stream)
		}
		r.Stream = ""
		p.Records = append(p.Records, r)
	}

	for _, check := range m.GetChecks() {
		stream := check.GetStream().GetStream()
		p := byName[stream]
		if p == nil {
			return nil, lacks("checks of streams that get no events, such as %.200q, on servers before 26.0.3; "+
				"upgrade the server, or give that stream an event too", stream)
		}
		p.Expected = new(check.GetStream().GetState())
	}

	for _, p := range parts {
		if body, err = rpc.AppendMessage(body, p); err != nil {
			return nil, err
		}
	}
	return body, nil
}

// hardDeleted is the version that a failed expected-version check reports for a hard-deleted stream.
const hardDeleted = -6

// sessionConflict converts a version conflict from the gRPC method AppendSession into a list of failed checks. For any
// other error it returns nil. The server names at most one stream, so the list has at most one entry.
func sessionConflict(reason string, s *rpc.Status) *rpcpb.FailedChecks {
	conflict := new(rpcpb.StreamConflict)
	var err error
	switch {
	case reason == "STREAM_REVISION_CONFLICT":
		err = proto.Unmarshal(detailOf(s, "StreamRevisionConflictErrorDetails"), conflict)
	case reason == "STREAM_TOMBSTONED": // the stream is hard-deleted, or soft-deleted but required to exist
		err = proto.Unmarshal(detailOf(s, "StreamTombstonedErrorDetails"), conflict)
		conflict.Expected = expectAny
		conflict.Actual = hardDeleted
	case reason == "SERVER_MALFUNCTION" && servertext.IsUnmappedConflict(s.Message):
		// Treat this internal error as a version conflict. It occurs when an append mixes new events with already
		// stored ones. The server detects the conflict, but then fails while it builds the error message.
	default:
		return nil
	}

	isUnspecific := conflict.GetStream() == "" && conflict.GetActual() != hardDeleted
	if err != nil || isUnspecific {
		return new(rpcpb.FailedChecks)
	}
	return &rpcpb.FailedChecks{Checks: []*rpcpb.FailedChecks_Check{{Conflict: conflict}}}
}
