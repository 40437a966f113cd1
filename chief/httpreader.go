package chief

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// HTTPReader returns a function that calls a Chief of State read handler over HTTP, for use as a readside.Handler. It
// posts JSON to /v1/readside/handle under baseURL. If client is nil, [http.DefaultClient] is used.
//
// The handler confirms an event by responding with 200 and {"successful": true}, where the value can also be "true" or
// 1. It rejects the event with one of these responses:
//
//   - 200 with {"successful": false} or {}
//   - 409, 412 or 422
//   - 400 or 500 with a specific message, meaning one that does not contain the status text, such as "Internal Server
//     Error"
//
// An HTML response is never a rejection. Any other response could have come from a proxy, so it is reported with the
// gRPC code UNAVAILABLE, to which no readside.Policy applies.
func HTTPReader(baseURL string, client *http.Client) (func(context.Context, *chiefpb.HandleReadSideRequest) error, error) {
	h, err := newHTTPHandler(baseURL, "v1/readside", client)
	return func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
		reply, err := h.send(ctx, "handle", struct {
			Event jsonAny   `json:"event,omitzero"`
			State jsonAny   `json:"state,omitzero"`
			Meta  *jsonMeta `json:"meta"`
			ID    string    `json:"read_side_id"`
		}{jsonAny{r.GetEvent()}, jsonAny{r.GetState()}, metaOf(r.GetMeta()), r.GetReadSideId()})
		if err != nil {
			return unreachable(err)
		}
		return readResult(reply)
	}, err
}

// isReadRefusal reports whether a reply with an error code is from the read handler, and not from a proxy or a web server.
func isReadRefusal(r *httpReply) bool {
	isPage := bytes.HasPrefix(r.body, []byte("<")) || strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "html")
	isRedirected := r.Request != nil && r.Request.Response != nil // perhaps to a login
	if isPage || isRedirected {
		return false
	}
	switch r.StatusCode {
	case http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		return true
	case http.StatusBadRequest, http.StatusInternalServerError: // proxies have these too
		text := strings.ToLower(excerpt(r.body))
		// A Go server that expects TLS replies with plain text and without headers.
		return text != "" && !strings.Contains(text, strings.ToLower(http.StatusText(r.StatusCode))) && len(r.Header) > 0
	default:
		return false
	}
}

// readResult returns nil if a reply says that the read handler has handled the event.
func readResult(r *httpReply) error {
	switch successful, ok := parseSuccessful(r.body); {
	case r.StatusCode == http.StatusOK && ok && successful:
		return nil
	case r.StatusCode == http.StatusOK && ok:
		return errors.New("the read handler returned successful=false")
	case isReadRefusal(r):
		return refusal(r)
	default:
		return status.Errorf(codes.Unavailable, "the reply %s neither confirms nor rejects the event: %s", r.Status, excerpt(r.body))
	}
}

// parseSuccessful returns the field successful of a reply. ok is false if the body is not a reply of a read handler.
func parseSuccessful(body []byte) (successful, ok bool) {
	var fields map[string]any
	if json.Unmarshal(body, &fields) != nil || fields == nil {
		return false, false
	}
	var reply struct {
		Successful any `json:"successful"`
	}
	_ = json.Unmarshal(body, &reply) // it is an object. Unlike the map, this finds the name in upper case too
	switch value := reply.Successful.(type) {
	case bool:
		return value, true
	case string:
		return strings.EqualFold(value, "true"), strings.EqualFold(value, "true") || strings.EqualFold(value, "false")
	case float64:
		return value == 1, value == 1 || value == 0
	default:
		return false, len(fields) == 0 // the JSON of protobuf leaves out false
	}
}
