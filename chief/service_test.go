package chief_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

// storedEvents returns the events of a stream.
func storedEvents(t *testing.T, client *eventstore.Client, stream string) (events []*chiefpb.StoredEvent) {
	t.Helper()
	for e, err := range client.ReadStream(t.Context(), stream, eventstore.Start) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			return nil
		}
		require.NoError(t, err)
		var m chiefpb.StoredEvent
		require.NoError(t, proto.Unmarshal(e.Event.Data, &m))
		require.Equal(t, int64(m.GetMeta().GetRevisionNumber()), e.Event.Number+1)
		events = append(events, &m)
	}
	return events
}

// onEachWriter runs a test with the bank in Go and with the bank as a service.
func onEachWriter(t *testing.T, test func(t *testing.T, writer chief.Writer)) {
	t.Helper()
	t.Run("in Go", func(t *testing.T) { test(t, bank{}) })
	t.Run("remote", func(t *testing.T) { test(t, new(handler).writer(t)) })
}

func TestCommands(t *testing.T) {
	onEachWriter(t, func(t *testing.T, writer chief.Writer) {
		es := run(t).Client(t)
		n := start(t, es, chief.Config{Writer: writer})
		for _, id := range []string{"7", "a-b", "$x", "ä/ö ?", strings.Repeat("é", 255)} {
			_, err := n.state(id)
			requireStatus(t, err, codes.NotFound, "")
			r := n.ok(id, "")
			require.True(t, r.GetState().MessageIs(&emptypb.Empty{}), "a command without events does not create the entity")
			require.True(t, proto.Equal(&cospb.MetaData{EntityId: id}, r.GetMeta()))
			_, err = n.state(id)
			requireStatus(t, err, codes.NotFound, "")

			before := time.Now()
			r = n.ok(id, "5")
			require.Equal(t, int64(5), balanceOf(r.GetState()))
			require.Equal(t, id, r.GetMeta().GetEntityId())
			require.Equal(t, uint32(1), r.GetMeta().GetRevisionNumber())
			require.WithinRange(t, r.GetMeta().GetRevisionDate().AsTime(), before, time.Now())

			last := n.ok(id, "1 1 -6")
			require.Equal(t, uint32(4), last.GetMeta().GetRevisionNumber())
			require.Equal(t, int64(1), balanceOf(last.GetState()))
			r = n.ok(id, "")
			require.True(t, proto.Equal(last, r), "a command without events changes nothing")

			_, err = n.process(t.Context(), id, "1 -3 8")
			requireStatus(t, err, codes.FailedPrecondition, "insufficient funds")
			require.Equal(t, "-3", status.Convert(err).Details()[0].(*errdetails.ErrorInfo).GetReason())

			state, err := n.state(id)
			require.NoError(t, err)
			require.True(t, proto.Equal(last.GetState(), state.GetState()))
			require.True(t, proto.Equal(last.GetMeta(), state.GetMeta()))

			var events, states []int64
			for _, e := range storedEvents(t, es, "bank-"+id) {
				events, states = append(events, balanceOf(e.GetEvent())), append(states, balanceOf(e.GetResultingState()))
			}
			require.Equal(t, []int64{5, 1, 1, -6}, events, "all events of a command are stored")
			require.Equal(t, []int64{5, 6, 7, 1}, states, "each event has its own state")
		}
	})
}

// The numbers and types of the fields are those of Chief of State. Only StoredEvent and StoredMetadata are new. TestReflection
// compares the messages of the manager, for which chiefpb has only one each.
func TestTheMessagesAreThoseOfChiefOfState(t *testing.T) {
	original, ours := cospb.File_chief_of_state_proto.Messages(), chiefpb.File_chief_chiefpb_chief_proto.Messages()
	for i := range ours.Len() {
		if name := ours.Get(i).Name(); name != "StoredEvent" && name != "StoredMetadata" {
			require.NotNil(t, original.ByName(name), name)
			require.Equal(t, fieldsOf(original.ByName(name)), fieldsOf(ours.Get(i)))
		}
	}
}

func fieldsOf(m protoreflect.MessageDescriptor) map[string]any {
	fields := make(map[string]any)
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		shape := []any{f.Number(), f.Kind(), f.Cardinality(), f.IsMap()}
		if f.Message() != nil {
			shape = append(shape, f.Message().Name())
		}
		fields[string(f.Name())] = shape
	}
	return fields
}

// one is a message that serves as a command, an event and a state.
var one = pack(wrapperspb.Int64(1))

func TestWhatTheWriteHandlerGets(t *testing.T) {
	var got []proto.Message
	response := &cospb.HandleCommandResponse{}
	h := &handler{
		command: func(_ context.Context, r *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
			got = append(got, r)
			return response, nil
		},
		event: func(_ context.Context, r *cospb.HandleEventRequest) (*cospb.HandleEventResponse, error) {
			got = append(got, r)
			return &cospb.HandleEventResponse{ResultingState: pack(wrapperspb.Int64(balanceOf(r.GetPriorState()) + balanceOf(r.GetEvent())))}, nil
		},
	}
	n := start(t, run(t).Client(t), chief.Config{Writer: h.writer(t)})
	five, empty := pack(wrapperspb.Int64(5)), &anypb.Any{}

	response.Events, response.Event = []*anypb.Any{one, empty, five}, one //nolint:staticcheck // Event is deprecated, and ignored here
	first := n.ok("7", "a")
	date := first.GetMeta().GetRevisionDate()
	meta := func(revision uint32) *cospb.MetaData {
		return &cospb.MetaData{EntityId: "7", RevisionNumber: revision, RevisionDate: date}
	}
	require.True(t, proto.Equal(first.GetMeta(), meta(2)))
	response.Events = nil
	response.Event = five //nolint:staticcheck // old write handlers use it
	require.Equal(t, int64(11), balanceOf(n.ok("7", "b").GetState()))
	response.Event = empty //nolint:staticcheck // as above
	require.Equal(t, uint32(3), n.ok("7", "c").GetMeta().GetRevisionNumber())

	want := []proto.Message{
		&cospb.HandleCommandRequest{Command: pack(wrapperspb.String("a")), PriorState: pack(&emptypb.Empty{}), PriorEventMeta: &cospb.MetaData{EntityId: "7"}},
		&cospb.HandleEventRequest{Event: one, PriorState: pack(&emptypb.Empty{}), EventMeta: meta(1)},
		&cospb.HandleEventRequest{Event: five, PriorState: one, EventMeta: meta(2)},
		&cospb.HandleCommandRequest{Command: pack(wrapperspb.String("b")), PriorState: pack(wrapperspb.Int64(6)), PriorEventMeta: meta(2)},
	}
	require.Len(t, got, 6)
	for i := range want {
		require.True(t, proto.Equal(want[i], got[i]), "%d: %v", i, got[i])
	}
}

func TestRequestsThatAreNotValid(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	for _, id := range []string{"", strings.Repeat("é", 256)} {
		_, err := n.process(t.Context(), id, "1")
		requireStatus(t, err, codes.InvalidArgument, "entity ID")
		_, err = n.state(id)
		requireStatus(t, err, codes.InvalidArgument, "entity ID")
	}
	for _, command := range []*anypb.Any{nil, {}} {
		_, err := n.ProcessCommand(t.Context(), &cospb.ProcessCommandRequest{EntityId: "7", Command: command})
		requireStatus(t, err, codes.InvalidArgument, "no command sent")
	}
}

// An interceptor sees the names of the original methods, and can reject requests.
func TestInterceptors(t *testing.T) {
	service, err := chief.New(run(t).Client(t), chief.Config{Service: "bank", Writer: bank{}})
	require.NoError(t, err)
	var methods []string
	intercept := func(ctx context.Context, in any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if methods = append(methods, info.FullMethod); len(methods) == 3 {
			return nil, status.Error(codes.PermissionDenied, "enough")
		}
		return next(ctx, in)
	}
	conn := serve(t, func(s *grpc.Server) { service.Register(s) }, grpc.UnaryInterceptor(intercept))
	n := newNode(t, conn, service)
	n.ok("7", "5")
	_, err = n.state("7")
	require.NoError(t, err)
	_, err = n.state("7")
	requireStatus(t, err, codes.PermissionDenied, "enough")
	require.Equal(t, []string{
		cospb.ChiefOfStateService_ProcessCommand_FullMethodName, cospb.ChiefOfStateService_GetState_FullMethodName, cospb.ChiefOfStateService_GetState_FullMethodName,
	}, methods)
}

// The bytes of a request need not be a valid message.
func TestARequestThatCannotBeDecoded(t *testing.T) {
	service, err := chief.New(run(t).Client(t), chief.Config{Service: "bank", Writer: bank{}})
	require.NoError(t, err)
	conn := serve(t, func(s *grpc.Server) { service.Register(s) })
	id := wrapperspb.Bytes([]byte("\xff")) // has the bytes where the entity id is, which must be UTF-8
	for _, method := range []string{cospb.ChiefOfStateService_ProcessCommand_FullMethodName, cospb.ChiefOfStateService_GetState_FullMethodName} {
		requireStatus(t, conn.Invoke(t.Context(), method, id, &emptypb.Empty{}), codes.Internal, "UTF-8")
	}
}

func TestTheWriteHandlerIsNotReachable(t *testing.T) {
	conn := serve(t, func(s *grpc.Server) { s.Stop() })
	_, err := start(t, run(t).Client(t), chief.Config{Writer: chief.RemoteWriter(conn)}).process(t.Context(), "7", "5")
	requireStatus(t, err, codes.Unavailable, "")
}

// writer is a chief.Writer that returns fixed results.
type writer struct {
	events     []*anypb.Any
	state      *anypb.Any
	err, later error
}

func (w writer) HandleCommand(context.Context, *anypb.Any, *anypb.Any, *chiefpb.MetaData) ([]*anypb.Any, error) {
	return w.events, w.err
}

func (w writer) HandleEvent(context.Context, *anypb.Any, *anypb.Any, *chiefpb.MetaData) (*anypb.Any, error) {
	return w.state, w.later
}

// Nothing is stored after any of these results, also if only the second event has failed.
func TestResultsOfTheWriterThatFailTheCommand(t *testing.T) {
	es := run(t).Client(t)
	text := pack(wrapperspb.String(""))
	large := pack(wrapperspb.Bytes(make([]byte, 9<<20)))
	const number, other = "type.googleapis.com/google.protobuf.Int64Value", "type.googleapis.com/google.protobuf.StringValue"
	for name, test := range map[string]struct {
		writer writer
		types  []string // with CheckTypes
		code   codes.Code
		text   string
	}{
		"an error with a status":       {writer{err: status.Error(codes.AlreadyExists, "open")}, nil, codes.AlreadyExists, "open"},
		"an error of the second call":  {writer{events: []*anypb.Any{one}, later: status.Error(codes.DataLoss, "x")}, nil, codes.DataLoss, "x"},
		"another error":                {writer{err: errors.New("broken")}, nil, codes.Internal, "broken"},
		"an error of the client":       {writer{err: eventstore.ErrWrongExpectedVersion}, nil, codes.Internal, "version"},
		"no state":                     {writer{events: []*anypb.Any{one}}, nil, codes.InvalidArgument, "event handler replied with empty state"},
		"an event that is not allowed": {writer{events: []*anypb.Any{one, text}, state: one}, []string{"google.protobuf.Int64Value"}, codes.InvalidArgument, "invalid event: " + other},
		"a state that is not allowed":  {writer{events: []*anypb.Any{one}, state: text}, []string{"google.protobuf.Int64Value"}, codes.InvalidArgument, "invalid state: " + other},
		"no type is allowed":           {writer{events: []*anypb.Any{one}, state: one}, []string{}, codes.InvalidArgument, "invalid event: " + number},
		"a text that is not UTF-8":     {writer{events: []*anypb.Any{{TypeUrl: "\xff"}}, state: one}, nil, codes.Internal, "UTF-8"},
		"an event that is too large":   {writer{events: []*anypb.Any{large}, state: large}, nil, codes.ResourceExhausted, "too large"},
		"events that are too large":    {writer{events: []*anypb.Any{one, one, one, one, one, one, one, one}, state: large}, nil, codes.ResourceExhausted, "their states exceed the limit of"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := chief.Config{Writer: test.writer, MaxStateBytes: 20 << 20, CheckTypes: test.types != nil, EventTypes: test.types, StateTypes: test.types}
			_, err := start(t, es, cfg).process(t.Context(), "7", "")
			requireStatus(t, err, test.code, test.text)
			require.Empty(t, storedEvents(t, es, "bank-7"))
		})
	}
}

// Events and states each have their own list.
func TestAllowedTypes(t *testing.T) {
	es := run(t).Client(t)
	others := []string{"google.protobuf.StringValue"}
	allowed := []string{"google.protobuf.StringValue", "google.protobuf.Int64Value"}
	_, err := start(t, es, chief.Config{CheckTypes: true, EventTypes: others, StateTypes: allowed}).process(t.Context(), "7", "5")
	requireStatus(t, err, codes.InvalidArgument, "invalid event")
	_, err = start(t, es, chief.Config{CheckTypes: true, EventTypes: allowed, StateTypes: others}).process(t.Context(), "7", "5")
	requireStatus(t, err, codes.InvalidArgument, "invalid state")
	n := start(t, es, chief.Config{CheckTypes: true, EventTypes: allowed, StateTypes: allowed})
	require.Equal(t, int64(5), balanceOf(n.ok("7", "5").GetState()), "the refused commands have stored nothing")
}

func TestConfigsThatAreNotValid(t *testing.T) {
	es := run(t).Client(t)
	_, err := chief.New(nil, chief.Config{Service: "bank", Writer: bank{}})
	require.ErrorIs(t, err, eventstore.ErrArgument)
	for text, cfg := range map[string]chief.Config{
		"Config.Service":         {Writer: bank{}},
		`"a-b"`:                  {Writer: bank{}, Service: "a-b"},
		`"$a"`:                   {Writer: bank{}, Service: "$a"},
		"Config.Writer":          {Service: "bank"},
		"Config.Timeout":         {Service: "bank", Writer: bank{}, Timeout: -1},
		"Config.KeepEvents":      {Service: "bank", Writer: bank{}, KeepEvents: -1},
		"Config.MaxWaiting":      {Service: "bank", Writer: bank{}, MaxWaiting: -1},
		"Config.MaxStateBytes":   {Service: "bank", Writer: bank{}, MaxStateBytes: -1},
		"Config.MaxWaitingBytes": {Service: "bank", Writer: bank{}, MaxWaitingBytes: -1},
		"Config.KeyWindow":       {Service: "bank", Writer: bank{}, KeyWindow: -1},
		"set Config.CheckTypes":  {Service: "bank", Writer: bank{}, EventTypes: []string{"a"}},
		`":authority"`:           {Service: "bank", Writer: bank{}, PropagatedHeaders: []string{":authority"}},
		`got ""`:                 {Service: "bank", Writer: bank{}, PersistedHeaders: []string{" "}},
	} {
		_, err := chief.New(es, cfg)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, text)
	}
}
