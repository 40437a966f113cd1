package chief

import (
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Descriptors returns what reflection has in a program that has registered these files.
func Descriptors(registered *protoregistry.Files) protodesc.Resolver { return descriptors{registered} }

// LimitStatesAndSubscribers sets two limits below what Config allows. The service must not have had a request.
func (s *Service) LimitStatesAndSubscribers(bytes int64) {
	s.memory.states.limit, s.memory.subscribers.limit = bytes, bytes
}
