package chief

import (
	"bytes"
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

// httpHandler calls a handler of an application over HTTP, with the JSON of Chief of State.
type httpHandler struct {
	base   *url.URL
	client *http.Client
}

func newHTTPHandler(baseURL, path string, client *http.Client) (httpHandler, error) {
	base, err := url.Parse(baseURL)
	if err != nil || (base.Scheme != "http" && base.Scheme != "https") || base.Host == "" {
		return httpHandler{}, fmt.Errorf("%w: chief: a handler URL must begin with http:// or https:// and have a host", eventstore.ErrArgument)
	}
	if client == nil {
		client = http.DefaultClient
	}
	own := *client
	own.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		switch {
		case next.Method != http.MethodPost, len(via) >= 10: // after 301, 302 and 303 the request would have no body
			return http.ErrUseLastResponse
		case client.CheckRedirect != nil:
			return client.CheckRedirect(next, via)
		}
		return nil
	}
	return httpHandler{base: base.JoinPath(path), client: &own}, nil
}

// post calls a method of a write handler, and decodes the response. An empty body leaves out as it is.
func (h *httpHandler) post(ctx context.Context, method string, in, out any) error {
	reply, err := h.send(ctx, method, in)
	switch {
	case err != nil:
		return err
	case reply.StatusCode != http.StatusOK:
		return refusal(reply)
	case len(reply.body) == 0:
		return nil
	}
	if err := json.Unmarshal(reply.body, out); err != nil {
		return fmt.Errorf("decode the response of %s: %w", method, err)
	}
	return nil
}

// httpReply is a response whose body is read and closed.
type httpReply struct {
	*http.Response
	body []byte // as UTF-8 without a byte-order mark, and without spaces around it
}

// send sends a request with the headers that the context has for gRPC.
func (h *httpHandler) send(ctx context.Context, method string, in any) (*httpReply, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, h.base.JoinPath(method).String(), bytes.NewReader(body))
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
	body, err = io.ReadAll(io.LimitReader(response.Body, 2*maxAppend)) // base64 needs less than twice the size
	if err != nil {
		return nil, unreachable(err)
	}
	return &httpReply{response, bytes.TrimSpace(asUTF8(body))}, nil
}

// unreachable returns the error of a call without a response. It has the code that gRPC has then.
func unreachable(err error) error {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.Unavailable {
		return err
	}
	return status.Error(codes.Unavailable, err.Error())
}

var refusals = map[int]codes.Code{
	http.StatusBadRequest:         codes.InvalidArgument,
	http.StatusForbidden:          codes.PermissionDenied,
	http.StatusConflict:           codes.Aborted,
	http.StatusPreconditionFailed: codes.FailedPrecondition,
	http.StatusTooManyRequests:    codes.ResourceExhausted,
	http.StatusServiceUnavailable: codes.Unavailable,
}

func refusal(r *httpReply) error {
	text := excerpt(r.body)
	if code, ok := refusals[r.StatusCode]; ok && text != "" {
		return status.Error(code, text)
	}
	return status.Errorf(codes.Internal, "the handler replied %s: %s", r.Status, text)
}

// excerpt returns the beginning of a body, for the text of an error.
func excerpt(body []byte) string {
	return strings.TrimSpace(strings.ToValidUTF8(string(body[:min(len(body), 1000)]), ""))
}
