package rpc

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

// Code is the outcome of a gRPC call.
type Code int32

// The codes of gRPC.
const (
	OK Code = iota
	Canceled
	Unknown
	InvalidArgument
	DeadlineExceeded
	NotFound
	AlreadyExists
	PermissionDenied
	ResourceExhausted
	FailedPrecondition
	Aborted
	OutOfRange
	Unimplemented
	Internal
	Unavailable
	DataLoss
	Unauthenticated
)

// Status is the result with which a server finishes a gRPC call.
type Status struct {
	Code     Code
	Message  string
	Trailers []string // alternating names and values; official clients tell errors apart by the trailer "exception"
	// Details are sent in an HTTP header, so the caller must limit them to about 2.5 KiB.
	Details []*rpcpb.Status_Detail
}

// NewStatus returns a status. In trailers, names and values alternate.
func NewStatus(code Code, message string, trailers ...string) *Status {
	return &Status{Code: code, Message: message, Trailers: trailers}
}

// Error implements error.
func (s *Status) Error() string { return fmt.Sprintf("gRPC status %d: %s", s.Code, s.Message) }

// maxHeaderValue limits the length of a reply header, which may quote a long string from the request, such as a stream
// name. Clients drop a reply whose headers exceed 8 KiB in total.
const maxHeaderValue = 1 << 10

// maxDetailedMessage limits the bytes of error text that go into the Grpc-Status-Details-Bin header. Clients drop a
// reply whose headers exceed 8 KiB in total.
const maxDetailedMessage = 2560

// Write adds the status to a header. Each name gets a prefix, which is http.TrailerPrefix after the first message.
func (s *Status) Write(h http.Header, prefix string) {
	h[prefix+"Grpc-Status"] = []string{strconv.Itoa(int(s.Code))}
	if s.Message != "" {
		h[prefix+"Grpc-Message"] = []string{escape(s.Message, true)}
	}

	for i := 0; i+1 < len(s.Trailers); i += 2 {
		h[prefix+http.CanonicalHeaderKey(s.Trailers[i])] = []string{strings.TrimSpace(escape(s.Trailers[i+1], false))}
	}

	if len(s.Details) > 0 {
		message := strings.ToValidUTF8(s.Message, "?")
		if len(message) > maxDetailedMessage {
			message = strings.ToValidUTF8(message[:maxDetailedMessage], "") // the cut may split a character
		}

		detailed := &rpcpb.Status{Code: int32(s.Code), Message: message, Details: s.Details}
		encoded, _ := proto.Marshal(detailed) // it fails only for a string that is not UTF-8
		h[prefix+"Grpc-Status-Details-Bin"] = []string{base64.RawStdEncoding.EncodeToString(encoded)}
	}
}

// escape makes text safe for an HTTP header by writing each byte outside printable ASCII as %XX. It truncates long
// text. The % sign itself is escaped only if percent is true.
func escape(text string, percent bool) string {
	var b strings.Builder
	for _, r := range text {
		if b.Len() >= maxHeaderValue {
			break
		}

		isSafe := r >= ' ' && r <= '~' && (r != '%' || !percent)
		if isSafe {
			b.WriteRune(r)
			continue
		}
		for _, c := range []byte(string(r)) {
			_, _ = fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// ReadStatus returns the status in the headers or the trailers of a reply, or nil if they have none.
func ReadStatus(h http.Header) *Status {
	number := h.Get("Grpc-Status")
	if number == "" { // as in the headers of each call that succeeds, for which ParseInt would allocate an error
		return nil
	}

	code, err := strconv.ParseInt(number, 10, 32)
	if err != nil {
		return nil //nolint:nilerr // a header without a number is no status
	}

	s := &Status{Code: Code(code), Message: h.Get("Grpc-Message")}
	if s.Code == OK {
		return s
	}

	if text, err := url.PathUnescape(s.Message); err == nil {
		s.Message = text
	}
	for name := range h {
		s.Trailers = append(s.Trailers, strings.ToLower(name), h.Get(name))
	}

	var detailed rpcpb.Status
	encoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(h.Get("Grpc-Status-Details-Bin"), "="))
	if err == nil && proto.Unmarshal(encoded, &detailed) == nil {
		s.Details = detailed.GetDetails()
	}
	return s
}

// Trailer returns the value of the trailer with a name in lower case, or "".
func (s *Status) Trailer(name string) string {
	for i := 0; i+1 < len(s.Trailers); i += 2 {
		if s.Trailers[i] == name {
			return s.Trailers[i+1]
		}
	}
	return ""
}

// FinalStatus returns the status of a reply whose body was read completely, or nil if there is none. A reply without
// messages may carry its status in the headers instead of the trailers.
func FinalStatus(reply *http.Response) *Status {
	if s := ReadStatus(reply.Trailer); s != nil {
		return s
	}
	return ReadStatus(reply.Header)
}
