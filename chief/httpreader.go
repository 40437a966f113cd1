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

// isReadRejection reports whether an HTTP error response means that the read handler rejected the event. It returns
// false if the response could have come from a proxy or web server instead.
func isReadRejection(r *httpReply) bool {
	isPage := bytes.HasPrefix(r.body, []byte("<")) || strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "html")
	isRedirected := r.Request != nil && r.Request.Response != nil // for example, to a login page
	if isPage || isRedirected {
		return false
	}

	switch r.StatusCode {
	case http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		return true
	case http.StatusBadRequest, http.StatusInternalServerError: // proxies also send these, so check the body
		text := strings.ToLower(excerpt(r.body))
		// A response without headers is not from the application. Go's TLS server sends one if it gets plain HTTP.
		return text != "" && !strings.Contains(text, strings.ToLower(http.StatusText(r.StatusCode))) && len(r.Header) > 0
	default:
		return false
	}
}

// readResult interprets the read handler's response. It returns nil only if the handler confirmed the event.
func readResult(r *httpReply) error {
	switch successful, ok := parseSuccessful(r.body); {
	case r.StatusCode == http.StatusOK && ok && successful:
		return nil
	case r.StatusCode == http.StatusOK && ok:
		return errors.New("the read handler returned successful=false")
	case isReadRejection(r):
		return rejectionError(r)
	default:
		return status.Errorf(codes.Unavailable, "the reply %s neither confirms nor rejects the event: %s", r.Status, excerpt(r.body))
	}
}

// parseSuccessful extracts the "successful" field from a JSON body. ok is false if the body does not look like a read
// handler's response.
func parseSuccessful(body []byte) (successful, ok bool) {
	var fields map[string]any
	if json.Unmarshal(body, &fields) != nil || fields == nil {
		return false, false
	}

	// Decode again into a struct, which matches the field name case-insensitively.
	var reply struct {
		Successful any `json:"successful"`
	}
	_ = json.Unmarshal(body, &reply) // the body is known to be a JSON object

	switch value := reply.Successful.(type) {
	case bool:
		return value, true
	case string:
		return strings.EqualFold(value, "true"), strings.EqualFold(value, "true") || strings.EqualFold(value, "false")
	case float64:
		return value == 1, value == 1 || value == 0
	default:
		return false, len(fields) == 0 // protobuf's JSON omits false fields, so {} means false
	}
}
