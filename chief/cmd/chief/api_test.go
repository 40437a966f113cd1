package main

import (
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// post sends a string as a command over HTTP, and returns the response.
func post(ctx context.Context, address, command string, changes ...func(*http.Request, *http.Transport)) (status int, body string, err error) {
	packed, err := anypb.New(wrapperspb.String(command))
	if err != nil {
		return 0, "", err
	}
	encoded, err := proto.Marshal(packed)
	if err != nil {
		return 0, "", err
	}
	body = `{"command":"` + base64.StdEncoding.EncodeToString(encoded) + `"}`
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address+"/v1/commands/a%2Fb/process", strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{DisableKeepAlives: true}
	for _, change := range changes {
		change(r, transport)
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

func TestTheHTTPAPI(t *testing.T) {
	environ := append(serveHandler(t, &texts{}), "COS_HTTP_PORT=0")
	both := start(t, append(environ, "COS_SERVER_PROTOCOL=both"))
	require.Len(t, both.addresses, 3)
	code, text, err := post(t.Context(), both.addresses[1], "text")
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, code, text)
	require.Contains(t, text, `"entity_id":"a/b","revision_number":1`)
	after, err := both.process(t.Context(), "a/b", "text")
	require.NoError(t, err)
	require.Equal(t, uint32(2), after.GetMeta().GetRevisionNumber())
	require.Equal(t, http.StatusOK, both.get("/ready"))

	only := start(t, append(environ, "COS_SERVER_PROTOCOL=http"))
	require.Len(t, only.addresses, 2)
	code, text, err = post(t.Context(), only.addresses[0], "refused")
	require.NoError(t, err)
	require.Equal(t, http.StatusBadRequest, code)
	require.JSONEq(t, `{"error":"the handler refuses it","code":"FAILED_PRECONDITION"}`, text)
	require.Equal(t, http.StatusOK, only.get("/ready"))
}

// After SIGTERM, a request over HTTP gets its response too.
func TestStopDuringAnHTTPRequest(t *testing.T) {
	handler := &texts{commands: make(chan string, 1), proceed: make(chan struct{})}
	n := start(t, append(serveHandler(t, handler), "COS_SERVER_PROTOCOL=http", "COS_HTTP_PORT=0"))
	answered := make(chan int, 1)
	go func() {
		code, _, _ := post(t.Context(), n.addresses[0], "slow")
		answered <- code
	}()
	<-handler.commands
	n.signal()
	// A command that came before the program has noticed the signal would wait for the slow one. A read does not.
	api := &node{t: t, health: n.addresses[0]}
	for end := time.Now().Add(time.Minute); api.get("/v1/entities/8/state") != http.StatusServiceUnavailable; time.Sleep(time.Millisecond) {
		require.True(t, time.Now().Before(end), "the program still accepts requests")
	}
	code, _, err := post(t.Context(), n.addresses[0], "later")
	require.NoError(t, err)
	require.Equal(t, http.StatusServiceUnavailable, code)
	close(handler.proceed)
	require.Equal(t, http.StatusOK, <-answered)
	n.end()
}

// After SIGTERM, clients subscribe to another process.
func TestSubscriptions(t *testing.T) {
	environ := serveHandler(t, &texts{})
	n := start(t, append(environ, "COS_SUBSCRIPTION_ENABLED=true"))
	stream, err := chiefpb.NewSubscriptionServiceClient(n.conn).Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: "7"})
	require.NoError(t, err)
	_, err = stream.Recv()
	require.NoError(t, err)
	_, err = n.process(t.Context(), "7", "text")
	require.NoError(t, err)
	r, err := stream.Recv()
	require.NoError(t, err)
	require.Equal(t, "text", textOf(r.GetRevision().GetState()))
	n.signal()
	_, err = stream.Recv()
	require.Equal(t, codes.Unavailable, status.Code(err), err)
	n.end()

	stream, err = chiefpb.NewSubscriptionServiceClient(start(t, environ).conn).Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: "7"})
	require.NoError(t, err)
	_, err = stream.Recv()
	require.Equal(t, codes.Unimplemented, status.Code(err), err)
}

// The program does not wait for a client that takes no responses.
func TestStopWithASlowSubscriber(t *testing.T) {
	t.Parallel()
	n := start(t, append(serveHandler(t, &texts{}), "COS_SUBSCRIPTION_ENABLED=true"))
	stream, err := chiefpb.NewSubscriptionServiceClient(n.conn).Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: "7"})
	require.NoError(t, err)
	_, err = stream.Recv()
	require.NoError(t, err)
	for range 3 {
		_, err = n.process(t.Context(), "7", strings.Repeat("a", 1<<20))
		require.NoError(t, err)
	}
	n.end()
}
