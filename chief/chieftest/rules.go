package chieftest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Test holds the state of an entity before a command. [Test.Given] and [Test.GivenState] return a new Test, so several
// cases can share a common setup.
type Test struct {
	tb     testing.TB
	writer chief.Writer
	entity entity
}

// entity is the state and metadata of the entity under test, as of its latest event.
type entity struct {
	state *anypb.Any
	meta  *chiefpb.MetaData
}

// For starts a test of a writer's rules, for an entity without events. It calls the writer the way the service would,
// but needs no service:
//
//	account := chieftest.For(t, rules, "account-7").Given(&bankpb.AccountOpened{Balance: 500})
//	account.When(&bankpb.DebitAccount{Amount: 100}).Then(&bankpb.AccountDebited{Amount: 100})
//	account.When(&bankpb.DebitAccount{Amount: 600}).ThenError(codes.InvalidArgument, "insufficient funds")
func For(tb testing.TB, writer chief.Writer, id string) Test {
	tb.Helper()
	return Test{tb, writer, entity{pack(tb, &emptypb.Empty{}), &chiefpb.MetaData{EntityId: id}}}
}

// Given returns a Test in which the writer has applied these additional events to the entity.
func (t Test) Given(events ...proto.Message) Test {
	t.tb.Helper()
	for _, event := range events {
		next, err := t.entity.apply(t.tb.Context(), t.writer, pack(t.tb, event))
		require.NoError(t.tb, err, "the writer rejected the given event %v", event)
		t.entity = next
	}
	return t
}

// GivenState returns a Test in which the entity has this state, as if after one more event.
func (t Test) GivenState(state proto.Message) Test {
	t.tb.Helper()
	t.entity = entity{pack(t.tb, state), t.entity.next()}
	return t
}

// When sends a command to the writer. Call a method of the [Result] to check the outcome.
func (t Test) When(command proto.Message) Result {
	t.tb.Helper()
	events, err := t.writer.HandleCommand(t.tb.Context(), pack(t.tb, command), t.entity.state, t.entity.meta)

	r := Result{tb: t.tb, entity: t.entity, err: err}
	for _, event := range events {
		if r.err == nil && !missing(event) {
			r.events = append(r.events, event)
			r.entity, r.err = r.entity.apply(t.tb.Context(), t.writer, event)
		}
	}
	return r
}

// next returns the metadata that the entity's next event would get.
func (e entity) next() *chiefpb.MetaData {
	return &chiefpb.MetaData{
		EntityId:       e.meta.GetEntityId(),
		RevisionNumber: e.meta.GetRevisionNumber() + 1,
		RevisionDate:   timestamppb.New(time.Now()),
	}
}

// apply returns the entity as it is after event. The new state comes from writer, which holds the business rules.
func (e entity) apply(ctx context.Context, writer chief.Writer, event *anypb.Any) (entity, error) {
	meta := e.next()
	state, err := writer.HandleEvent(ctx, event, e.state, meta)
	if err == nil && missing(state) {
		err = status.Error(codes.InvalidArgument, "event handler replied with empty state")
	}
	return entity{state, meta}, err
}

// missing reports whether a message is nil or empty. The service treats both as "not set".
func missing(m *anypb.Any) bool { return m.GetTypeUrl() == "" && len(m.GetValue()) == 0 }

// Result is the outcome of a command.
type Result struct {
	tb     testing.TB
	events []*anypb.Any
	entity entity
	err    error
}

// Then fails the test unless the command produced exactly these events, in this order.
func (r Result) Then(events ...proto.Message) Result {
	r.tb.Helper()
	require.NoError(r.tb, r.err, "expected events, but the command failed")
	require.Equal(r.tb, text(packAll(r.tb, events)), text(r.events), "the command produced different events")
	return r
}

// ThenState fails the test unless the entity has this state after the command. An entity without events has the state
// emptypb.Empty.
func (r Result) ThenState(state proto.Message) Result {
	r.tb.Helper()
	require.NoError(r.tb, r.err, "expected a state, but the command failed")
	require.Equal(r.tb, text([]*anypb.Any{pack(r.tb, state)}), text([]*anypb.Any{r.entity.state}), "the command produced a different state")
	return r
}

// ThenError fails the test unless the client would receive an error with this code and a message that contains message.
// If details are given, the error must have the same details in the same order.
func (r Result) ThenError(code codes.Code, message string, details ...proto.Message) {
	r.tb.Helper()
	require.Error(r.tb, r.err, "expected an error, but the command produced these events: %s", text(r.events))

	got, ok := status.FromError(r.err)
	if !ok {
		got = status.New(codes.Internal, r.err.Error())
	}

	require.Equal(r.tb, code, got.Code(), "the command failed with a different error: %v", r.err)
	require.Contains(r.tb, got.Message(), message, "the command failed with a different error")
	if len(details) > 0 {
		require.Equal(r.tb, text(packAll(r.tb, details)), text(got.Proto().GetDetails()), "the error has different details")
	}
}

func pack(tb testing.TB, m proto.Message) *anypb.Any {
	tb.Helper()
	packed, err := anypb.New(m)
	require.NoError(tb, err, "encode the message %v", m)
	return packed
}

func packAll(tb testing.TB, messages []proto.Message) []*anypb.Any {
	tb.Helper()
	packed := make([]*anypb.Any, len(messages))
	for i, m := range messages {
		packed[i] = pack(tb, m)
	}
	return packed
}

// text formats messages, with their types, for comparison in assertions. Comparing bytes would not work, because equal
// messages can have different encodings.
func text(messages []*anypb.Any) string {
	var all strings.Builder
	for _, m := range messages {
		all.WriteString(prototext.MarshalOptions{Multiline: true, EmitUnknown: true}.Format(m))
	}
	return all.String()
}
