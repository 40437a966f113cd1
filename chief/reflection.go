package chief

import (
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/subscribepb"
)

// registerTools adds the services for tools to a server that does not have them.
func (s *Service) registerTools(server grpc.ServiceRegistrar) {
	known, ok := server.(reflection.ServiceInfoProvider)
	if !ok {
		return // a second registration would end the program
	}
	services := known.GetServiceInfo()
	if _, has := services[grpc_health_v1.Health_ServiceDesc.ServiceName]; !has {
		grpc_health_v1.RegisterHealthServer(server, s.health)
	}
	// reflection.Register adds an old version too. A server that has only one of them has made a choice.
	_, old := services["grpc.reflection.v1alpha.ServerReflection"]
	if _, has := services[grpc_reflection_v1.ServerReflection_ServiceDesc.ServiceName]; !has && !old {
		grpc_reflection_v1.RegisterServerReflectionServer(server, reflection.NewServerV1(reflection.ServerOptions{
			Services: known, DescriptorResolver: descriptors{protoregistry.GlobalFiles},
		}))
	}
}

// descriptors finds what is registered in the program, and the ChiefOfStateService with its messages. The program need not
// have code of chief_of_state.v1, and if it has, that is used.
type descriptors struct{ registered *protoregistry.Files }

func (d descriptors) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	file, err := d.registered.FindFileByPath(path)
	if original, _ := originalFile(); err != nil && original != nil && path == original.Path() {
		return original, nil
	}
	return file, err
}

func (d descriptors) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	found, err := d.registered.FindDescriptorByName(name)
	if original, _ := originalFile(); err != nil && original != nil && name.Parent() == original.Package() {
		if service := original.Services().ByName(name.Name()); service != nil {
			return service, nil
		}
		if message := original.Messages().ByName(name.Name()); message != nil {
			return message, nil
		}
	}
	return found, err
}

// originalFile describes the messages of chiefpb under their names in Chief of State. It is not registered, because a name
// can be registered only once in a program.
var originalFile = sync.OnceValues(func() (protoreflect.FileDescriptor, error) {
	ours := protodesc.ToFileDescriptorProto(chiefpb.File_chief_chiefpb_chief_proto)
	name, _, _ := strings.Cut(serviceName, ".ChiefOfStateService")
	file := &descriptorpb.FileDescriptorProto{
		Name: proto.String("chief_of_state/v1/service.proto"), Package: &name, Syntax: proto.String("proto3"), Dependency: ours.GetDependency(),
	}
	add := func(m *descriptorpb.DescriptorProto) {
		rename(m, "."+ours.GetPackage()+".", "."+name+".")
		file.MessageType = append(file.MessageType, m)
	}
	for _, m := range ours.GetMessageType() {
		if !strings.HasPrefix(m.GetName(), "Stored") {
			add(m)
		}
	}
	// The manager has many messages with the same fields. In chiefpb they are one.
	readSides := chiefpb.File_chief_chiefpb_readside_proto.Messages()
	for _, message := range []protoreflect.Name{"HandleReadSideRequest", "HandleReadSideResponse", "ReadSideOffset"} {
		add(protodesc.ToDescriptorProto(readSides.ByName(message)))
	}
	messageOf := func(method, kind string) {
		found := readSides.ByName(protoreflect.Name(method + kind))
		switch {
		case found != nil:
		case kind == "Response":
			found = readSides.ByName("ReadSideResponse")
		case strings.HasSuffix(method, "ByShard"):
			found = readSides.ByName("ReadSideByShardRequest")
		default:
			found = readSides.ByName("ReadSideRequest")
		}
		m := protodesc.ToDescriptorProto(found)
		m.Name = proto.String(method + kind)
		add(m)
	}
	manager := []string{"GetLatestOffset", "RestartReadSide", "PauseReadSide", "ResumeReadSide", "SkipOffset"}
	for _, method := range manager {
		manager = append(manager, method+"ByShard")
	}
	for _, method := range manager {
		messageOf(method, "Request")
		messageOf(method, "Response")
	}
	subscriptions := []string{"Subscribe", "SubscribeAll", "Unsubscribe", "UnsubscribeAll"}
	for _, method := range subscriptions {
		for _, message := range []string{method + "Request", method + "Response"} {
			all := subscribepb.File_chief_internal_subscribepb_subscribe_proto.Messages()
			found := all.ByName(protoreflect.Name(message))
			if found == nil {
				found = all.ByName(protoreflect.Name(strings.Replace(message, "All", "", 1)))
			}
			m := protodesc.ToDescriptorProto(found)
			m.Name = proto.String(message)
			add(m)
		}
	}
	for _, service := range []struct {
		name    string
		methods []string
	}{{"ChiefOfStateService", append([]string{"ProcessCommand", "GetState"}, subscriptions...)}, {"ReadSideManagerService", manager}} {
		described := &descriptorpb.ServiceDescriptorProto{Name: proto.String(service.name)}
		for _, method := range service.methods {
			described.Method = append(described.Method, &descriptorpb.MethodDescriptorProto{
				Name:            proto.String(method),
				InputType:       proto.String("." + name + "." + method + "Request"),
				OutputType:      proto.String("." + name + "." + method + "Response"),
				ServerStreaming: proto.Bool(strings.HasPrefix(method, "Subscribe")),
			})
		}
		file.Service = append(file.Service, described)
	}
	return protodesc.NewFile(file, protoregistry.GlobalFiles)
})

// rename changes the package in the types of all fields.
func rename(m *descriptorpb.DescriptorProto, from, to string) {
	for _, f := range m.GetField() {
		if rest, ok := strings.CutPrefix(f.GetTypeName(), from); ok {
			f.TypeName = proto.String(to + rest)
		}
	}
	for _, nested := range m.GetNestedType() {
		rename(nested, from, to)
	}
}
