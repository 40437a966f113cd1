package chief

import (
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/subscribepb"
)

// registerTools registers the gRPC health and reflection services, unless the server already has them.
func (s *Service) registerTools(server grpc.ServiceRegistrar) {
	known, ok := server.(reflection.ServiceInfoProvider)
	if !ok {
		// We cannot see which services the server has, and gRPC exits the program if a service is registered twice.
		return
	}

	services := known.GetServiceInfo()
	if _, has := services[grpc_health_v1.Health_ServiceDesc.ServiceName]; !has {
		grpc_health_v1.RegisterHealthServer(server, s.health)
	}

	// Reflection has two versions, v1 and v1alpha. If the server has either, assume that the program chose it on
	// purpose.
	_, old := services["grpc.reflection.v1alpha.ServerReflection"]
	if _, has := services[grpc_reflection_v1.ServerReflection_ServiceDesc.ServiceName]; !has && !old {
		grpc_reflection_v1.RegisterServerReflectionServer(server, reflection.NewServerV1(reflection.ServerOptions{
			Services: known, DescriptorResolver: descriptors{protoregistry.GlobalFiles},
		}))
	}
}

// descriptors looks up protobuf descriptors for gRPC reflection. It prefers the program's own generated code, and falls
// back to a built-in description of chief_of_state.v1, so reflection also works without that code.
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

// originalFile describes our gRPC API under the protobuf names of Chief of State, the server that we emulate. Do not
// register it globally. A program that links generated code for the same names would get a conflict.
var originalFile = sync.OnceValues(func() (protoreflect.FileDescriptor, error) {
	ours := protodesc.ToFileDescriptorProto(chiefpb.File_chief_chiefpb_chief_proto)
	name, _, _ := strings.Cut(serviceName, ".ChiefOfStateService")
	file := &descriptorpb.FileDescriptorProto{
		Name:       new("chief_of_state/v1/service.proto"),
		Package:    &name,
		Syntax:     new("proto3"),
		Dependency: ours.GetDependency(),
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

	// Add the messages for delivering events and managing read sides. The API that we emulate has separate request and
	// response types for each method. Where we use one type for several methods, add a copy under each name.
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
		m.Name = new(method + kind)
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
			m.Name = new(message)
			add(m)
		}
	}

	for _, service := range []struct {
		name    string
		methods []string
	}{{"ChiefOfStateService", append([]string{"ProcessCommand", "GetState"}, subscriptions...)}, {"ReadSideManagerService", manager}} {
		described := &descriptorpb.ServiceDescriptorProto{Name: new(service.name)}
		for _, method := range service.methods {
			described.Method = append(described.Method, &descriptorpb.MethodDescriptorProto{
				Name:            new(method),
				InputType:       new("." + name + "." + method + "Request"),
				OutputType:      new("." + name + "." + method + "Response"),
				ServerStreaming: new(strings.HasPrefix(method, "Subscribe")),
			})
		}
		file.Service = append(file.Service, described)
	}
	return protodesc.NewFile(file, protoregistry.GlobalFiles)
})

// rename moves a message's field types to another protobuf package, by replacing the prefix from with to. It includes
// nested messages.
func rename(m *descriptorpb.DescriptorProto, from, to string) {
	for _, f := range m.GetField() {
		if rest, ok := strings.CutPrefix(f.GetTypeName(), from); ok {
			f.TypeName = new(to + rest)
		}
	}
	for _, nested := range m.GetNestedType() {
		rename(nested, from, to)
	}
}
