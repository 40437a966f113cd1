package clients

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"

	api "github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/projections"
)

// recordedCall is a line of a recording in testdata/captures/grpc.
type recordedCall struct {
	Step          int
	Call          string
	Request       json.RawMessage
	Responses     []json.RawMessage
	Code, Message string
}

// projectionServer is a leader that decodes calls with the messages of the official client, and replies as it is told.
type projectionServer struct {
	mu    sync.Mutex
	reply recordedCall
	got   []string // the method and the request of each call
}

func startProjectionServer(t *testing.T, version string) (*projectionServer, *admin.Admin) {
	t.Helper()
	s := new(projectionServer)
	calls := grpc.NewServer(grpc.UnknownServiceHandler(s.serve))
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.RequestURI() {
		case "/info":
			_, _ = fmt.Fprintf(w, `{"esVersion": %q, "state": "leader"}`, version)
		case "/projection/p/query?config=yes":
			_, _ = io.WriteString(w, `{"emitEnabled": true}`)
		case "/projections/any": // a reset first looks for engine 2
			_, _ = io.WriteString(w, `{"projections": []}`)
		case "/users/%24current":
			w.WriteHeader(http.StatusUnauthorized)
		default:
			calls.ServeHTTP(w, r)
		}
	}))
	front.Config.Protocols = new(http.Protocols)
	front.Config.Protocols.SetHTTP1(true)
	front.Config.Protocols.SetUnencryptedHTTP2(true)
	front.Start()
	t.Cleanup(front.Close)
	a, err := admin.New(front.URL, eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	return s, a
}

func (s *projectionServer) serve(_ any, call grpc.ServerStream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	path, _ := grpc.MethodFromServerStream(call)
	name := strings.TrimPrefix(path, "/"+api.Projections_ServiceDesc.ServiceName+"/")
	method := new(api.CreateReq).ProtoReflect().Descriptor().ParentFile().Services().Get(0).Methods().ByName(protoreflect.Name(name))
	request, reply := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	if err := call.RecvMsg(request); err != nil {
		return err
	}
	s.got = append(s.got, name, protojson.Format(request))
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		if code.String() == s.reply.Code {
			return status.Error(code, s.reply.Message)
		}
	}
	if err := protojson.Unmarshal(s.reply.Responses[0], reply); err != nil {
		return err
	}
	return call.SendMsg(reply)
}

// exchange calls do, and checks that it sends the request of a call exactly once. It gets the reply of that call.
func (s *projectionServer) exchange(t *testing.T, call recordedCall, do func()) {
	t.Helper()
	s.mu.Lock()
	s.reply, s.got = call, nil
	s.mu.Unlock()
	do()
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Len(t, s.got, 2, "step %d", call.Step)
	require.Equal(t, call.Call, "projections."+s.got[0])
	require.JSONEq(t, string(call.Request), s.got[1], "step %d", call.Step)
}

// recordedOptions has the fields of all requests.
type recordedOptions struct {
	Name, Query, Partition string
	Continuous             struct {
		Name                             string
		EmitEnabled, TrackEmittedStreams bool
	}
	EmitEnabled                                                                      *bool
	WriteCheckpoint, DeleteEmittedStreams, DeleteStateStream, DeleteCheckpointStream bool
}

// operation returns the method of admin for a call, or "" if admin makes no such call.
func (o *recordedOptions) operation(call string) string {
	switch call = strings.TrimPrefix(call, "projections."); {
	case call == "Statistics",
		call == "Create" && (o.Continuous.Name == "" || o.Query == "" || o.Continuous.TrackEmittedStreams && !o.Continuous.EmitEnabled),
		call == "Update" && o.EmitEnabled == nil:
		return ""
	case call == "Disable" && !o.WriteCheckpoint:
		return "Abort"
	}
	return call
}

func (o *recordedOptions) send(ctx context.Context, a *admin.Admin, operation string) (json.RawMessage, error) {
	switch operation {
	case "Create":
		return nil, a.CreateProjection(ctx, o.Continuous.Name, o.Query, admin.CreateProjectionOptions{
			Emit: o.Continuous.EmitEnabled, TrackEmittedStreams: o.Continuous.TrackEmittedStreams,
		})
	case "Update":
		return nil, a.UpdateProjection(ctx, o.Name, o.Query, admin.UpdateProjectionOptions{Emit: o.EmitEnabled})
	case "Delete":
		return nil, a.DeleteProjection(ctx, o.Name, admin.DeleteProjectionOptions{
			EmittedStreams: o.DeleteEmittedStreams, StateStream: o.DeleteStateStream, CheckpointStream: o.DeleteCheckpointStream,
		})
	case "State":
		return a.ProjectionState(ctx, o.Name, o.Partition)
	case "Result":
		return a.ProjectionResult(ctx, o.Name, o.Partition)
	}
	return nil, map[string]func(context.Context, string) error{
		"Enable": a.EnableProjection, "Disable": a.DisableProjection, "Abort": a.AbortProjection, "Reset": a.ResetProjection,
	}[operation](ctx, o.Name)
}

// recordedProjectionCalls returns the calls for projections in a recording, as admin would make them.
func recordedProjectionCalls(t *testing.T, version string) (calls []recordedCall) {
	t.Helper()
	archive, err := zip.OpenReader("../../../testdata/captures/grpc/" + version + ".zip")
	require.NoError(t, err)
	defer func() { require.NoError(t, archive.Close()) }()
	for _, scenario := range []string{"", "-kinds", "-missing", "-as-others"} {
		f, err := archive.Open("projections" + scenario + ".jsonl")
		require.NoError(t, err)
		for lines := json.NewDecoder(f); lines.More(); {
			var call recordedCall
			require.NoError(t, lines.Decode(&call))
			// A slash in the name makes admin use gRPC. Servers take noEmitOptions for false, and ignore writeCheckpoint in a reset.
			request := strings.NewReplacer(`"name":"`, `"name":"büro/ `, `"noEmitOptions":{}`, `"emitEnabled":false`).Replace(string(call.Request))
			if call.Call == "projections.Reset" {
				request = strings.Replace(request, `,"writeCheckpoint":true`, "", 1)
			}
			if call.Request = []byte(request); strings.HasPrefix(call.Call, "projections.") {
				calls = append(calls, call)
			}
		}
	}
	return calls
}

func TestProjectionsWithRecordedGRPCReplies(t *testing.T) {
	for _, version := range []string{"23.10.6", "26.1.0"} {
		s, a := startProjectionServer(t, version)
		outcomes := map[string]bool{}
		for _, call := range recordedProjectionCalls(t, version) {
			var request struct{ Options recordedOptions }
			require.NoError(t, json.Unmarshal(call.Request, &request))
			operation := request.Options.operation(call.Call)
			if operation == "" {
				continue
			}
			var value json.RawMessage
			var err error
			s.exchange(t, call, func() { value, err = request.Options.send(t.Context(), a, operation) })
			require.False(t, eventstore.MaybeApplied(err), "%s %v", version, err)
			outcome := "OK"
			switch says := call.Code + " " + call.Message; {
			case call.Code == "OK":
				require.NoError(t, err)
				if value != nil {
					require.JSONEq(t, string(call.Responses[0]), fmt.Sprintf(`{%q: %s}`, strings.ToLower(operation), value))
				}
			case strings.Contains(says, "OperationFailed"):
				outcome = "running"
				require.ErrorContains(t, err, "disable the projection first")
			default:
				for word, want := range map[string]error{
					"NotFound": admin.ErrNotFound, "Conflict": admin.ErrConflict, "Unauthenticated": eventstore.ErrNotAuthenticated,
					"PermissionDenied": eventstore.ErrAccessDenied, "NotAuthorized": eventstore.ErrAccessDenied,
				} {
					if strings.Contains(says, word) && errors.Is(err, want) {
						outcome = word
					}
				}
				require.NotEqual(t, "OK", outcome, "%s: %s gives %v", version, says, err)
			}
			outcomes[operation+" "+outcome] = true
		}
		for _, want := range []string{
			"Create OK", "Create Conflict", "Create NotAuthorized", "Create PermissionDenied", "Create Unauthenticated",
			"Update OK", "Update NotFound", "Update PermissionDenied", "Reset OK", "Reset NotFound", "Reset PermissionDenied",
			"Abort OK", "Disable OK", "Disable NotFound", "Enable OK", "Delete running", "Delete NotFound", "Delete PermissionDenied",
			"State OK", "State NotFound", "Result OK", "Result NotFound",
		} {
			require.Contains(t, outcomes, want, version)
		}
	}
}

// No recording has these calls, so the test shows only that the official messages decode them.
func TestProjectionCallsWithoutARecording(t *testing.T) {
	s, a := startProjectionServer(t, "26.2.0")
	ctx, metadata := t.Context(), map[string]any{"deploy": 7, "by": []string{"ci"}}
	const properties = `"properties": {"deploy": 7, "by": ["ci"]}`
	accepted := func(method, options string) recordedCall {
		return recordedCall{Call: "projections." + method, Request: []byte(`{"options": {` + options + `}}`), Responses: []json.RawMessage{[]byte("{}")}}
	}
	s.exchange(t, accepted("Create", `"continuous": {"name": "p"}, "query": "q", "engineVersion": 2, `+properties), func() {
		require.NoError(t, a.CreateProjection(ctx, "p", "q", admin.CreateProjectionOptions{Engine: 2, Metadata: metadata}))
	})
	s.exchange(t, accepted("Update", `"name": "p", "query": "q", "emitEnabled": true, `+properties), func() {
		require.NoError(t, a.UpdateProjection(ctx, "p", "q", admin.UpdateProjectionOptions{Metadata: metadata}), "the setting stays")
	})
	for field, o := range map[string]admin.DeleteProjectionOptions{
		"deleteEmittedStreams": {EmittedStreams: true}, "deleteStateStream": {StateStream: true}, "deleteCheckpointStream": {CheckpointStream: true},
	} {
		s.exchange(t, accepted("Delete", `"name": "a/b", "`+field+`": true`), func() { require.NoError(t, a.DeleteProjection(ctx, "a/b", o)) })
	}
	lost := accepted("Reset", `"name": "a/b"`)
	lost.Code = "Unavailable"
	s.exchange(t, lost, func() { require.True(t, eventstore.MaybeApplied(a.ResetProjection(ctx, "a/b"))) })
}
