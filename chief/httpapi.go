package chief

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// HTTPHandler returns a handler for the HTTP API of Chief of State, which serves clients that cannot use gRPC:
//
//	POST /v1/commands/{entityId}/process with the JSON {"command": "..."}
//	GET  /v1/entities/{entityId}/state
//
// Both respond with {"state": "...", "meta": {...}}. Commands and states are serialized google.protobuf.Any messages in
// base64. Headers work as they do over gRPC, and the value of a header whose name ends in "-bin" is base64 too.
//
// An error response is {"error": "...", "code": "...", "details": [...]}, with the name of the gRPC code and each
// detail in base64. Its HTTP status follows the mapping of google.rpc.Code, such as 404 for NOT_FOUND. If the error has
// [ReasonNotStored] or [ReasonMaybeStored], that is in the "reason" field.
//
// These requests bypass gRPC interceptors, so wrap the handler to authenticate them.
func (s *Service) HTTPHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var out result
		var err error
		if id, ok := entityIn(r.URL, "/v1/commands/", "/process"); ok {
			out, err = s.processHTTP(w, r, id)
		} else if id, ok := entityIn(r.URL, "/v1/entities/", "/state"); ok {
			out, err = s.stateHTTP(r, id)
		} else {
			err = httpErrorf(http.StatusNotFound, codes.Unimplemented, "the path must be /v1/commands/{entityId}/process or /v1/entities/{entityId}/state")
		}
		if err != nil {
			replyError(w, err)
			return
		}

		held := reservation{budget: &s.memory.states}
		defer held.release()
		limitErr := held.add(proto.Size(out))
		if held.bytes > smallBytes {
			// Set a deadline, so that a slow client cannot keep a large reply in memory forever. Ignore the error,
			// which means that this ResponseWriter does not support deadlines.
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(max(s.cfg.Timeout, minTransferTimeout)))
		}
		// If memory is short, reject a query, but never a command (POST). The command has already taken effect, so its
		// client must learn the result.
		if limitErr != nil && r.Method != http.MethodPost {
			replyError(w, limitErr)
			return
		}

		body, err := json.Marshal(struct {
			State jsonAny   `json:"state"`
			Meta  *jsonMeta `json:"meta"`
		}{jsonAny{out.GetState()}, metaOf(out.GetMeta())})
		if err != nil {
			replyError(w, err)
			return
		}
		reply(w, http.StatusOK, body)
	})
}

// minTransferTimeout is the least time that a slow HTTP client gets before we cut it off. It applies to downloading a
// large reply, which ties up memory, and to uploading the rest of a rejected command.
const minTransferTimeout = 30 * time.Second

// result is a response of ProcessCommand or GetState.
type result interface {
	proto.Message
	GetState() *anypb.Any
	GetMeta() *chiefpb.MetaData
}

// entityIn extracts the entity ID from a URL path of the form before + ID + after. The ID may contain unescaped
// slashes, because some proxies decode %2F.
func entityIn(u *url.URL, before, after string) (id string, ok bool) {
	if id, ok = strings.CutPrefix(u.Path, before); ok {
		id, ok = strings.CutSuffix(id, after)
	}
	return id, ok
}

func (s *Service) stateHTTP(r *http.Request, id string) (result, error) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return nil, httpErrorf(http.StatusMethodNotAllowed, codes.Unimplemented, "the method must be GET, got %s", r.Method)
	}
	return serve(r.Context(), s, &chiefpb.GetStateRequest{EntityId: id}, s.getState)
}

func (s *Service) processHTTP(w http.ResponseWriter, r *http.Request, id string) (result, error) {
	if r.Method != http.MethodPost {
		return nil, httpErrorf(http.StatusMethodNotAllowed, codes.Unimplemented, "the method must be POST, got %s", r.Method)
	}

	headers, err := headersOf(r)
	if err != nil {
		return nil, err
	}
	command, err := s.readCommand(w, r)
	if err != nil {
		return nil, err
	}

	ctx := metadata.NewIncomingContext(r.Context(), headers)
	return serve(ctx, s, &chiefpb.ProcessCommandRequest{EntityId: id, Command: command}, s.processCommand)
}

// headersOf converts HTTP request headers to gRPC metadata. It lowercases the names and decodes binary values.
func headersOf(r *http.Request) (metadata.MD, error) {
	headers := make(metadata.MD, len(r.Header))
	for name, values := range r.Header {
		name = strings.ToLower(name)
		for _, value := range values {
			if isBinary(name) {
				decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "="))
				if err != nil {
					return nil, status.Errorf(codes.InvalidArgument, "the header %s must be base64-encoded: %v", name, err)
				}
				value = string(decoded)
			}
			headers[name] = append(headers[name], value)
		}
	}
	return headers, nil
}

// maxBodyBytes is the size limit for an HTTP request body. It fits a 4 MiB command, the gRPC limit, after base64
// encoding.
const maxBodyBytes = 6 << 20

// readCommand returns the command in the body of a request. The body must arrive within Config.Timeout.
func (s *Service) readCommand(w http.ResponseWriter, r *http.Request) (*anypb.Any, error) {
	// Require JSON to prevent cross-site request forgery. A browser does not let a page from another site send us this
	// content type without our permission (CORS).
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return nil, httpErrorf(http.StatusUnsupportedMediaType, codes.InvalidArgument, "the Content-Type header must be application/json, got %q", r.Header.Get("Content-Type"))
	}

	connection := http.NewResponseController(w)
	_ = connection.SetReadDeadline(time.Now().Add(s.cfg.Timeout)) // not every server supports deadlines
	source := &countedBody{Reader: http.MaxBytesReader(w, r.Body, maxBodyBytes), reservation: reservation{budget: &s.memory.commands}}
	defer source.release()

	body, err := io.ReadAll(source)
	if source.limitErr != nil {
		source.release()
		// Drain the body. Otherwise, the server would close the connection and the client could miss our error.
		_ = connection.SetReadDeadline(time.Now().Add(max(s.cfg.Timeout, minTransferTimeout)))
		_, _ = io.Copy(io.Discard, source.Reader)
		return nil, source.limitErr
	}
	if err == nil {
		// Clear the deadline, or it would cancel the request while the command is being processed.
		_ = connection.SetReadDeadline(time.Time{})
	}
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, httpErrorf(http.StatusRequestEntityTooLarge, codes.ResourceExhausted, "the request body exceeds the limit of %d bytes", maxBodyBytes)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, httpErrorf(http.StatusRequestTimeout, codes.DeadlineExceeded, "the request body did not arrive within %v", s.cfg.Timeout)
	}

	var in struct {
		Command jsonAny `json:"command"`
	}
	if err == nil {
		err = json.Unmarshal(asUTF8(body), &in)
	}
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, `the body must be JSON in UTF-8 like {"command": "CgFh"}, with a serialized google.protobuf.Any in base64: %v`, err)
	}
	return in.Command.Any, nil
}

// countedBody reserves memory for a request body as its bytes arrive. Reserving it up front would let a client that
// sends nothing use up the budget.
type countedBody struct {
	io.Reader
	reservation
	limitErr error // set when the memory budget is exhausted
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if n > 0 {
		b.limitErr = b.add(n)
	}
	return n, cmp.Or(b.limitErr, err)
}

// httpStatus maps gRPC codes to HTTP statuses, as google.rpc.Code specifies. Codes that are not listed map to 500.
var httpStatus = map[codes.Code]int{
	codes.Canceled:           499,
	codes.InvalidArgument:    http.StatusBadRequest,
	codes.DeadlineExceeded:   http.StatusGatewayTimeout,
	codes.NotFound:           http.StatusNotFound,
	codes.AlreadyExists:      http.StatusConflict,
	codes.PermissionDenied:   http.StatusForbidden,
	codes.ResourceExhausted:  http.StatusTooManyRequests,
	codes.FailedPrecondition: http.StatusBadRequest,
	codes.Aborted:            http.StatusConflict,
	codes.OutOfRange:         http.StatusBadRequest,
	codes.Unimplemented:      http.StatusNotImplemented,
	codes.Unavailable:        http.StatusServiceUnavailable,
	codes.Unauthenticated:    http.StatusUnauthorized,
}

// httpError attaches an explicit HTTP status to an error. It is needed for statuses that no gRPC code maps to, such as
// 415.
type httpError struct {
	err    error
	status int
}

func (e httpError) Error() string { return e.err.Error() }

func httpErrorf(number int, c codes.Code, format string, args ...any) error {
	return httpError{status.Errorf(c, format, args...), number}
}

func replyError(w http.ResponseWriter, err error) {
	var httpErr httpError
	if errors.As(err, &httpErr) {
		err = httpErr.err
	}

	failed := status.Convert(statusError(err))
	out := struct {
		Error   string    `json:"error"`
		Code    string    `json:"code"`
		Reason  string    `json:"reason,omitempty"`
		Details []jsonAny `json:"details,omitempty"`
	}{Error: failed.Message(), Code: code.Code(failed.Code()).String()}
	for _, detail := range failed.Proto().GetDetails() {
		out.Details = append(out.Details, jsonAny{detail})
		if info := new(errdetails.ErrorInfo); detail.UnmarshalTo(info) == nil && info.GetDomain() == ErrorDomain {
			out.Reason = info.GetReason()
		}
	}

	body, err := json.Marshal(out)
	if err != nil {
		body = []byte(`{"error":"cannot encode the error details","code":"INTERNAL"}`)
	}
	reply(w, cmp.Or(httpErr.status, httpStatus[failed.Code()], http.StatusInternalServerError), body)
}

func reply(w http.ResponseWriter, httpStatus int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(httpStatus)
	_, _ = w.Write(append(body, '\n')) // fails only if the client has disconnected
}
