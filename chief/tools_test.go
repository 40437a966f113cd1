package chief_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

func TestHealth(t *testing.T) {
	service, err := chief.New(run(t).Client(t), chief.Config{Service: "bank", Writer: bank{}, Subscriptions: true})
	require.NoError(t, err)
	client := grpc_health_v1.NewHealthClient(serve(t, func(s *grpc.Server) { service.Register(s) }))
	for _, want := range []grpc_health_v1.HealthCheckResponse_ServingStatus{grpc_health_v1.HealthCheckResponse_SERVING, grpc_health_v1.HealthCheckResponse_NOT_SERVING} {
		for _, name := range []string{"", "chief_of_state.v1.ChiefOfStateService", "goeventstore.chief.v1.HistoryService", "goeventstore.chief.v1.SubscriptionService"} {
			r, err := client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: name})
			require.NoError(t, err)
			require.Equal(t, want, r.GetStatus())
		}
		require.NoError(t, service.Close())
	}
}

// registrar hides which services a server has.
type registrar struct{ grpc.ServiceRegistrar }

func TestAServerWithItsOwnHealthAndReflection(t *testing.T) {
	service, err := chief.New(run(t).Client(t), chief.Config{Service: "bank", Writer: bank{}})
	require.NoError(t, err)
	s := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	reflection.Register(s)
	service.Register(s)
	require.Len(t, s.GetServiceInfo(), 5)
	s = grpc.NewServer()
	service.Register(registrar{s})
	reflection.Register(s)
	require.Len(t, s.GetServiceInfo(), 4)
}

// A tool learns the messages from the server, and calls the service with them. The program has no code of chief_of_state.v1.
func TestReflection(t *testing.T) {
	withoutCode := new(protoregistry.Files)
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		if f.Package() != "chief_of_state.v1" {
			require.NoError(t, withoutCode.RegisterFile(f))
		}
		return true
	})
	service, err := chief.New(run(t).Client(t), chief.Config{Service: "bank", Writer: bank{}})
	require.NoError(t, err)
	conn := serve(t, func(s *grpc.Server) {
		grpc_reflection_v1.RegisterServerReflectionServer(s, reflection.NewServerV1(reflection.ServerOptions{
			Services: s, DescriptorResolver: chief.Descriptors(withoutCode),
		}))
		service.Register(s)
	})
	stream, err := grpc_reflection_v1.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	require.NoError(t, err)
	ask := func(r *grpc_reflection_v1.ServerReflectionRequest) *descriptorpb.FileDescriptorSet {
		require.NoError(t, stream.Send(r))
		reply, err := stream.Recv()
		require.NoError(t, err)
		require.Nil(t, reply.GetErrorResponse())
		set := new(descriptorpb.FileDescriptorSet)
		for _, encoded := range reply.GetFileDescriptorResponse().GetFileDescriptorProto() {
			file := new(descriptorpb.FileDescriptorProto)
			require.NoError(t, proto.Unmarshal(encoded, file))
			set.File = append(set.File, file)
		}
		return set
	}
	symbol := func(name string) *descriptorpb.FileDescriptorSet {
		return ask(&grpc_reflection_v1.ServerReflectionRequest{
			MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: name},
		})
	}
	set := symbol("chief_of_state.v1.ChiefOfStateService")
	files, err := protodesc.NewFiles(set)
	require.NoError(t, err)
	for _, name := range []string{"chief_of_state.v1.MetaData", "goeventstore.chief.v1.HistoryService"} {
		require.NotEmpty(t, symbol(name).GetFile())
	}
	require.NotEmpty(t, ask(&grpc_reflection_v1.ServerReflectionRequest{
		MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_FileByFilename{FileByFilename: set.GetFile()[0].GetName()},
	}).GetFile())

	found, err := files.FindDescriptorByName("chief_of_state.v1.ChiefOfStateService")
	require.NoError(t, err)
	method := found.(protoreflect.ServiceDescriptor).Methods().ByName("ProcessCommand")
	request, response := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	encoded, err := proto.Marshal(&cospb.ProcessCommandRequest{EntityId: "7", Command: pack(wrapperspb.String("5"))})
	require.NoError(t, err)
	require.NoError(t, proto.Unmarshal(encoded, request))
	require.NoError(t, conn.Invoke(t.Context(), cospb.ChiefOfStateService_ProcessCommand_FullMethodName, request, response))
	meta := response.Get(method.Output().Fields().ByName("meta")).Message()
	require.Equal(t, uint64(1), meta.Get(meta.Descriptor().Fields().ByName("revision_number")).Uint())

	original := cospb.File_chief_of_state_proto
	described, methods := found.(protoreflect.ServiceDescriptor).Methods(), original.Services().ByName("ChiefOfStateService").Methods()
	for i := range methods.Len() {
		shape := func(m protoreflect.MethodDescriptor) []any {
			return []any{m.Name(), m.Input().FullName(), m.Output().FullName(), m.IsStreamingServer()}
		}
		require.Equal(t, shape(methods.Get(i)), shape(described.Get(i)))
	}
	for i := range original.Messages().Len() {
		want := original.Messages().Get(i)
		described, err := files.FindDescriptorByName(want.FullName())
		require.NoError(t, err)
		require.Equal(t, fieldsOf(want), fieldsOf(described.(protoreflect.MessageDescriptor)))
	}
}
