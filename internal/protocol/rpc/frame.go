// Package rpc encodes and decodes what servers and clients send over gRPC: the framing of messages, the status of a
// call, and the frequent messages. Package rpcpb has all messages as generated code, and fuzz tests check that both
// forms have the same result. The calls themselves run on net/http.
package rpc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
)

// ContentType is the media type of requests and replies.
const ContentType = "application/grpc"

// MethodGossip is the path of the method that returns the members of a cluster.
const MethodGossip = "/event_store.client.gossip.Gossip/Read"

// HeadSize is the size of the header before each message, which holds a compression flag and the message's length.
const HeadSize = 5

// BeginMessage appends the head of a message. The caller appends the message, and then calls EndMessage.
func BeginMessage(b []byte) []byte { return append(b, 0, 0, 0, 0, 0) }

// EndMessage sets the length of the message whose head is at b[start].
func EndMessage(b []byte, start int) []byte {
	binary.BigEndian.PutUint32(b[start+1:], uint32(len(b)-start-HeadSize))
	return b
}

// AppendMessage appends a generated message with its head.
func AppendMessage(b []byte, m proto.Message) ([]byte, error) {
	grown, err := proto.MarshalOptions{}.MarshalAppend(BeginMessage(b), m)
	if err != nil {
		return b, err
	}
	return EndMessage(grown, len(b)), nil
}

// ErrCompressed says that a message is compressed. Neither our client nor our server offers that.
var ErrCompressed = errors.New("the message is compressed")

// ReadHead reads the header of the next message, and returns the message's length. After the last message it returns
// io.EOF.
func ReadHead(r io.Reader, head *[HeadSize]byte) (int64, error) {
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, err
	}
	if head[0] != 0 {
		return 0, ErrCompressed
	}
	return int64(binary.BigEndian.Uint32(head[1:])), nil
}

// malformed returns the error for a message whose fields could not be read. It returns nil if err is nil.
func malformed(err error, message string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %s: %w", messages.ErrMalformed, message, err)
}
