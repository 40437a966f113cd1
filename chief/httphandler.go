package chief

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
)

// httpHandler is an HTTP client for an application's write or read handler. It uses Chief of State's JSON protocol.
type httpHandler struct {
	base   *url.URL
	client *http.Client
}

func newHTTPHandler(baseURL, path string, client *http.Client) (httpHandler, error) {
	base, err := url.Parse(baseURL)
	if err != nil || (base.Scheme != "http" && base.Scheme != "https") || base.Host == "" {
		return httpHandler{}, fmt.Errorf("%w: chief: a handler URL must begin with http:// or https:// and have a host", eventstore.ErrArgument)
	}

	client = cmp.Or(client, http.DefaultClient)
	own := *client
	own.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		switch {
		// Do not follow a 301, 302 or 303, which would turn the POST into a GET without a body.
		case next.Method != http.MethodPost || len(via) >= 10:
			return http.ErrUseLastResponse
		case client.CheckRedirect != nil:
			return client.CheckRedirect(next, via)
		}
		return nil
	}
	return httpHandler{base: base.JoinPath(path), client: &own}, nil //nolint:gosec // path is a constant of this package
}

// post calls a method of the write handler over HTTP, and decodes the JSON response into out. If the response is empty,
// out is not modified.
func (h *httpHandler) post(ctx context.Context, method string, in, out any) error {
	reply, err := h.send(ctx, method, in)
	switch {
	case err != nil:
		return err
	case reply.StatusCode != http.StatusOK:
		return rejectionError(reply)
	case len(reply.body) == 0:
		return nil
	}

	if err := json.Unmarshal(reply.body, out); err != nil {
		return fmt.Errorf("decode the response of %s: %w", method, err)
	}
	return nil
}

// httpReply is an HTTP response whose body has already been read into memory and closed.
type httpReply struct {
	*http.Response
	body []byte // converted to UTF-8, without a byte-order mark or surrounding whitespace
}

// send posts in as JSON and reads the whole response. Outgoing gRPC metadata in ctx is sent as HTTP headers.
func (h *httpHandler) send(ctx context.Context, method string, in any) (*httpReply, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	target := h.base.JoinPath(method) //nolint:gosec // method is a constant of this package
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	headers, _ := metadata.FromOutgoingContext(ctx)
	for name, values := range headers {
		for _, value := range values {
			if strings.HasSuffix(name, "-bin") {
				value = base64.StdEncoding.EncodeToString([]byte(value))
			}
			r.Header.Add(name, value)
		}
	}
	r.Header.Set("Content-Type", "application/json")

	response, err := h.client.Do(r)
	if err != nil {
		return nil, unreachable(err)
	}
	defer func() { _ = response.Body.Close() }()

	body, err = io.ReadAll(io.LimitReader(response.Body, 2*maxAppend)) // doubled to allow for base64
	if err != nil {
		return nil, unreachable(err)
	}
	return &httpReply{response, bytes.TrimSpace(asUTF8(body))}, nil
}

// unreachable converts the error of an HTTP call that got no response to UNAVAILABLE, as gRPC would report it. Context
// errors are returned unchanged.
func unreachable(err error) error {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.Unavailable {
		return err
	}
	return status.Error(codes.Unavailable, err.Error())
}

// rejectionCodes maps the HTTP statuses with which a handler can reject a request to the gRPC codes that the client
// receives.
var rejectionCodes = map[int]codes.Code{
	http.StatusBadRequest:         codes.InvalidArgument,
	http.StatusForbidden:          codes.PermissionDenied,
	http.StatusConflict:           codes.Aborted,
	http.StatusPreconditionFailed: codes.FailedPrecondition,
	http.StatusTooManyRequests:    codes.ResourceExhausted,
	http.StatusServiceUnavailable: codes.Unavailable,
}

func rejectionError(r *httpReply) error {
	text := excerpt(r.body)
	if code, ok := rejectionCodes[r.StatusCode]; ok && text != "" {
		return status.Error(code, text)
	}
	return status.Errorf(codes.Internal, "the handler replied %s: %s", r.Status, text)
}

// excerpt shortens a response body so that it can be quoted in an error message.
func excerpt(body []byte) string {
	return strings.TrimSpace(strings.ToValidUTF8(string(body[:min(len(body), 1000)]), ""))
}
