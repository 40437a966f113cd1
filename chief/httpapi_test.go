package chief_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// httpReply is a response of the HTTP API.
type httpReply struct {
	status int
	State  []byte
	Meta   struct {
		EntityID       string    `json:"entity_id"`
		RevisionNumber uint32    `json:"revision_number"`
		RevisionDate   time.Time `json:"revision_date"`
		Headers        []struct {
			Key         string
			StringValue string `json:"string_value"`
			BytesValue  []byte `json:"bytes_value"`
		}
	}
	Error, Code, Reason string
	Details             [][]byte
}

func (r httpReply) balance(t *testing.T) int64 {
	t.Helper()
	return balanceOf(decodeAny(t, r.State))
}

func decodeAny(t *testing.T, encoded []byte) *anypb.Any {
	t.Helper()
	m := new(anypb.Any)
	require.NoError(t, proto.Unmarshal(encoded, m))
	return m
}

// serveHTTP starts an HTTP server for a node and returns a function that sends requests to it. The header Content-Type
// is application/json, unless the headers have another one.
func serveHTTP(t *testing.T, n *node) func(method, path, body string, headers ...string) httpReply {
	t.Helper()
	srv := httptest.NewServer(n.service.HTTPHandler())
	t.Cleanup(srv.Close)
	return func(method, path, body string, headers ...string) httpReply {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, srv.URL+path, strings.NewReader(body))
		require.NoError(t, err)
		r.Header.Set("Content-Type", "application/json")
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		response, err := srv.Client().Do(r)
		require.NoError(t, err)
		defer func() { require.NoError(t, response.Body.Close()) }()
		require.Equal(t, "application/json", response.Header.Get("Content-Type"))
		out := httpReply{status: response.StatusCode}
		if method != http.MethodHead {
			require.NoError(t, json.NewDecoder(response.Body).Decode(&out))
		}
		return out
	}
}

// commandJSON returns the body of a request with a command for the bank.
func commandJSON(t *testing.T, command proto.Message) string {
	t.Helper()
	encoded, err := proto.Marshal(pack(command))
	require.NoError(t, err)
	return `{"entity_id":"another one","command":"` + base64.StdEncoding.EncodeToString(encoded) + `"}`
}

func TestTheHTTPAPI(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	call := serveHTTP(t, n)
	for _, id := range []string{"7", "a/b", "/", "x/process", "..", "a b+c", "100%", "ä/ö ?", "счёт-7", strings.Repeat("é", 255)} {
		commands, entity := "/v1/commands/"+url.PathEscape(id)+"/process", "/v1/entities/"+url.PathEscape(id)+"/state"
		r := call(http.MethodGet, entity, "")
		require.Equal(t, http.StatusNotFound, r.status)
		require.Equal(t, "NOT_FOUND", r.Code)
		r = call(http.MethodPost, commands, commandJSON(t, wrapperspb.String("")))
		require.Equal(t, http.StatusOK, r.status, r.Error)
		require.True(t, decodeAny(t, r.State).MessageIs(&emptypb.Empty{}))
		require.Zero(t, r.Meta.RevisionNumber)

		r = call(http.MethodPost, commands, commandJSON(t, wrapperspb.String("5 -2")))
		require.Equal(t, http.StatusOK, r.status, r.Error)
		require.Equal(t, int64(3), r.balance(t))
		require.Equal(t, id, r.Meta.EntityID, "the id in the path counts")
		require.Equal(t, uint32(2), r.Meta.RevisionNumber)

		state, err := n.state(id)
		require.NoError(t, err)
		require.Equal(t, state.GetMeta().GetRevisionDate().AsTime(), r.Meta.RevisionDate)
		require.Equal(t, r, call(http.MethodGet, entity, ""))
		require.Equal(t, http.StatusOK, call(http.MethodHead, entity, "").status)
	}
	// Some proxies remove the escape.
	require.Equal(t, int64(3), call(http.MethodGet, "/v1/entities/a/b/state", "").balance(t))
}

// Headers do the same as with gRPC.
func TestHeadersOverHTTP(t *testing.T) {
	h := &handler{command: func(ctx context.Context, _ *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
		received, _ := metadata.FromIncomingContext(ctx)
		return &cospb.HandleCommandResponse{Events: []*anypb.Any{pack(wrapperspb.Int64(int64(len(received["x-user"][0]) + len(received["x-key-bin"][0]))))}}, nil
	}}
	n := start(t, run(t).Client(t), chief.Config{
		Writer: h.writer(t), PropagatedHeaders: []string{"X-User", "x-key-bin"}, PersistedHeaders: []string{"x-user", "x-key-bin"},
	})
	call := serveHTTP(t, n)
	const path = "/v1/commands/7/process"
	command := commandJSON(t, wrapperspb.String("1"))
	r := call(http.MethodPost, path, command, "X-User", "ann", "X-Key-Bin", "AP8", "X-Other", "é")
	require.Equal(t, int64(5), r.balance(t), r.Error)
	require.Equal(t, "ann", r.Meta.Headers[0].StringValue)
	require.Equal(t, []byte{0, 255}, r.Meta.Headers[1].BytesValue)
	for _, wrong := range [][]string{{"X-User", "Zoë", "X-Key-Bin", "AP8="}, {"X-User", "ann", "X-Key-Bin", "?"}} {
		r = call(http.MethodPost, path, command, wrong...)
		require.Equal(t, http.StatusBadRequest, r.status)
		require.Contains(t, r.Error, "the header x-")
	}

	once := []string{"X-User", "", "X-Key-Bin", "AA==", chief.IdempotencyKeyHeader, "a", chief.ExpectedRevisionHeader, "1"}
	for range 2 {
		r = call(http.MethodPost, path, command, once...)
		require.Equal(t, int64(6), r.balance(t), r.Error)
	}
	once[5] = "b"
	r = call(http.MethodPost, path, command, once...)
	require.Equal(t, http.StatusConflict, r.status)
	require.Equal(t, "ABORTED", r.Code)
}

// An error of the writer keeps its code, its text and its details.
func TestErrorsOverHTTP(t *testing.T) {
	es := run(t).Client(t)
	body := commandJSON(t, wrapperspb.String("1"))
	for code, want := range map[codes.Code]struct {
		status int
		name   string
	}{
		codes.Canceled:           {499, "CANCELLED"},
		codes.Unknown:            {http.StatusInternalServerError, "UNKNOWN"},
		codes.InvalidArgument:    {http.StatusBadRequest, "INVALID_ARGUMENT"},
		codes.DeadlineExceeded:   {http.StatusGatewayTimeout, "DEADLINE_EXCEEDED"},
		codes.NotFound:           {http.StatusNotFound, "NOT_FOUND"},
		codes.AlreadyExists:      {http.StatusConflict, "ALREADY_EXISTS"},
		codes.PermissionDenied:   {http.StatusForbidden, "PERMISSION_DENIED"},
		codes.ResourceExhausted:  {http.StatusTooManyRequests, "RESOURCE_EXHAUSTED"},
		codes.FailedPrecondition: {http.StatusBadRequest, "FAILED_PRECONDITION"},
		codes.Aborted:            {http.StatusConflict, "ABORTED"},
		codes.OutOfRange:         {http.StatusBadRequest, "OUT_OF_RANGE"},
		codes.Unimplemented:      {http.StatusNotImplemented, "UNIMPLEMENTED"},
		codes.Internal:           {http.StatusInternalServerError, "INTERNAL"},
		codes.Unavailable:        {http.StatusServiceUnavailable, "UNAVAILABLE"},
		codes.DataLoss:           {http.StatusInternalServerError, "DATA_LOSS"},
		codes.Unauthenticated:    {http.StatusUnauthorized, "UNAUTHENTICATED"},
		99:                       {http.StatusInternalServerError, "99"},
	} {
		t.Run(want.name, func(t *testing.T) {
			refused, err := status.New(code, "no \xff").WithDetails(wrapperspb.String("x"))
			require.NoError(t, err)
			r := serveHTTP(t, start(t, es, chief.Config{Writer: writer{err: refused.Err()}}))(http.MethodPost, "/v1/commands/7/process", body)
			require.Equal(t, want.status, r.status)
			require.Equal(t, want.name, r.Code)
			require.Equal(t, "no \ufffd", r.Error)
			require.Empty(t, r.Reason)
			require.Len(t, r.Details, 1)
			require.True(t, proto.Equal(pack(wrapperspb.String("x")), decodeAny(t, r.Details[0])))
		})
	}
	r := serveHTTP(t, start(t, es, chief.Config{Writer: writer{err: errors.New("broken")}}))(http.MethodPost, "/v1/commands/7/process", body)
	require.Equal(t, []any{http.StatusInternalServerError, "broken", "INTERNAL", chief.ReasonNotStored}, []any{r.status, r.Error, r.Code, r.Reason})
}

func TestHTTPRequestsThatAreNotValid(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	call := serveHTTP(t, n)
	const commands, entities = "/v1/commands/7/process", "/v1/entities/7/state"
	for name, test := range map[string]struct {
		method, path, body string
		status             int
		code, text         string
	}{
		"another path":      {"GET", "/", "", 404, "UNIMPLEMENTED", "the path must be"},
		"no id in the path": {"GET", "/v1/entities/state", "", 404, "UNIMPLEMENTED", "the path must be"},
		"an empty id":       {"GET", "/v1/entities//state", "", 400, "INVALID_ARGUMENT", "empty entity ID"},
		"an id not UTF-8":   {"GET", "/v1/entities/%FF/state", "", 400, "INVALID_ARGUMENT", "the entity ID is not UTF-8"},
		"a long id":         {"GET", "/v1/entities/" + strings.Repeat("a", 256) + "/state", "", 400, "INVALID_ARGUMENT", "256 characters"},
		"GET a command":     {"GET", commands, "", 405, "UNIMPLEMENTED", "the method must be POST, got GET"},
		"POST a state":      {"POST", entities, "", 405, "UNIMPLEMENTED", "the method must be GET, got POST"},
		"no body":           {"POST", commands, "", 400, "INVALID_ARGUMENT", "the body must be JSON in UTF-8 like"},
		"no JSON":           {"POST", commands, "command=1", 400, "INVALID_ARGUMENT", "the body must be JSON in UTF-8 like"},
		"a list":            {"POST", commands, "[]", 400, "INVALID_ARGUMENT", "the body must be JSON in UTF-8 like"},
		"an object":         {"POST", commands, `{"command":{"@type":"x"}}`, 400, "INVALID_ARGUMENT", "a serialized google.protobuf.Any in base64"},
		"no base64":         {"POST", commands, `{"command":"?"}`, 400, "INVALID_ARGUMENT", "base64"},
		"no message":        {"POST", commands, `{"command":"AAAA"}`, 400, "INVALID_ARGUMENT", "the body must be JSON in UTF-8 like"},
		"no command":        {"POST", commands, `{}`, 400, "INVALID_ARGUMENT", "no command sent"},
		"null":              {"POST", commands, `{"command":null}`, 400, "INVALID_ARGUMENT", "no command sent"},
		"an empty command":  {"POST", commands, `{"command":""}`, 400, "INVALID_ARGUMENT", "no command sent"},
		"too large":         {"POST", commands, strings.Repeat(" ", 6<<20) + "{}", 413, "RESOURCE_EXHAUSTED", "exceeds the limit of 6291456 bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			r := call(test.method, test.path, test.body)
			require.Equal(t, test.status, r.status)
			require.Equal(t, test.code, r.Code)
			require.Contains(t, r.Error, test.text)
		})
	}
	// A page of another site can make a browser send these types without asking.
	for _, kind := range []string{"", "text/plain", "application/x-www-form-urlencoded", ";"} {
		r := call("POST", commands, commandJSON(t, wrapperspb.String("1")), "Content-Type", kind)
		require.Equal(t, http.StatusUnsupportedMediaType, r.status)
	}
	require.Equal(t, http.StatusOK, call("POST", commands, commandJSON(t, wrapperspb.String("1")), "Content-Type", "Application/JSON; charset=utf-8").status)
	large := commandJSON(t, wrapperspb.String("1"+strings.Repeat(" ", 4<<20-100)))
	require.Equal(t, http.StatusOK, call("POST", commands, large).status, "a command can be as large as with gRPC")

	require.NoError(t, n.service.Close())
	r := call("GET", entities, "")
	require.Equal(t, []any{http.StatusServiceUnavailable, "the service is closed"}, []any{r.status, r.Error})
}

// A client that sends a part of the body and then nothing does not keep the request open for ever.
func TestABodyThatDoesNotArrive(t *testing.T) {
	srv := httptest.NewServer(start(t, run(t).Client(t), chief.Config{Timeout: 50 * time.Millisecond}).service.HTTPHandler())
	defer srv.Close()
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", srv.Listener.Addr().String())
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	_, err = io.WriteString(conn, "POST /v1/commands/7/process HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{")
	require.NoError(t, err)
	reply, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Contains(t, string(reply), "HTTP/1.1 408 ")
	require.Contains(t, string(reply), "the request body did not arrive within 50ms")
}

// The writer works until the time of the request is over, or until the client has gone.
func TestTheEndOfAnHTTPRequest(t *testing.T) {
	ended := make(chan error, 1)
	entered := make(chan struct{}, 1)
	slow := watched{before: func(ctx context.Context, _ string) error {
		entered <- struct{}{}
		<-ctx.Done()
		ended <- ctx.Err()
		return ctx.Err()
	}}
	body := commandJSON(t, wrapperspb.String("1"))
	synctest.Test(t, func(t *testing.T) {
		n := start(t, run(t, eventstoretest.InMemory()).Client(t), chief.Config{Writer: slow, Timeout: 50 * time.Millisecond})
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v1/commands/7/process", strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/json")
		n.service.HTTPHandler().ServeHTTP(w, r)
		require.Equal(t, http.StatusGatewayTimeout, w.Code, w.Body)
	})
	require.ErrorIs(t, <-ended, context.DeadlineExceeded)
	<-entered

	srv := httptest.NewServer(start(t, run(t).Client(t), chief.Config{Writer: slow}).service.HTTPHandler())
	defer srv.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, srv.URL+"/v1/commands/7/process", strings.NewReader(body))
	require.NoError(t, err)
	request.Header.Set("Content-Type", "application/json")
	go func() {
		<-entered
		cancel()
	}()
	_, err = srv.Client().Do(request) //nolint:bodyclose // there is none
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, <-ended, context.Canceled)
}

// deadlines records how long a handler reads the body of a request.
type deadlines struct {
	*httptest.ResponseRecorder
	set []time.Time
}

func (d *deadlines) SetReadDeadline(t time.Time) error {
	d.set = append(d.set, t)
	return nil
}

// The server ends a request when it cannot read from the connection, also after the body.
func TestTheTimeForTheBodyDoesNotLimitTheCommand(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{Timeout: time.Hour})
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v1/commands/7/process", strings.NewReader(commandJSON(t, wrapperspb.String("1"))))
	r.Header.Set("Content-Type", "application/json")
	w := &deadlines{ResponseRecorder: httptest.NewRecorder()}
	n.service.HTTPHandler().ServeHTTP(w, r)
	require.Equal(t, http.StatusOK, w.Code)
	require.Len(t, w.set, 2)
	require.WithinRange(t, w.set[0], time.Now().Add(30*time.Minute), time.Now().Add(time.Hour))
	require.Zero(t, w.set[1])
}
