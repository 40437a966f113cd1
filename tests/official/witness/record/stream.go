package record

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/persistent"
	"github.com/kurrent-io/KurrentDB-Client-Go/protos/kurrentdb/protocols/v1/streams"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// A Stream is a call under way.
type Stream struct {
	s      *Session
	step   *step
	method protoreflect.MethodDescriptor
	client grpc.ClientStream
	cancel context.CancelFunc
	in     chan answer
	ctx    context.Context //nolint:containedctx // the context of this call
	err    error           // how the call ended; io.EOF if well
}

type answer struct {
	m   proto.Message
	err error
}

// Method finds "streams.Append" among the linked-in services of package event_store.client,
// and "v2.AppendRecords" in the second version of the streams service.
func Method(call string) (protoreflect.MethodDescriptor, error) {
	service, method, _ := strings.Cut(call, ".")
	pkg := "event_store.client." + service
	if service == "v2" {
		pkg = "kurrentdb.protocol.v2.streams"
	}
	var found protoreflect.MethodDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage(protoreflect.FullName(pkg),
		func(f protoreflect.FileDescriptor) bool {
			for i := range f.Services().Len() {
				found = f.Services().Get(i).Methods().ByName(protoreflect.Name(method))
			}
			return found == nil
		})
	if found == nil {
		return nil, fmt.Errorf("there is no method %s", call)
	}
	return found, nil
}

// NewMessage makes an empty message of a linked-in type.
func NewMessage(d protoreflect.MessageDescriptor) proto.Message {
	t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		panic(err)
	}
	return t.New().Interface()
}

func (s *Session) open(ctx context.Context, cancel context.CancelFunc, call string, requests []string) *Stream {
	method, err := Method(call)
	if err != nil {
		panic(err)
	}
	c := &Stream{s: s, method: method, ctx: ctx, cancel: cancel}
	c.step = s.log.add(&step{call: call, note: s.notes, many: method.IsStreamingClient()})
	c.client, err = s.conn.NewStream(metadata.NewOutgoingContext(ctx, s.header),
		&grpc.StreamDesc{ServerStreams: method.IsStreamingServer(), ClientStreams: method.IsStreamingClient()},
		fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()))
	if err != nil {
		c.got(nil, err)
	}
	for _, request := range requests {
		c.send(request)
	}
	return c
}

// Send sends one more request.
func (c *Stream) Send(request string) {
	c.s.Pause(c.s.server.Settle)
	c.send(request)
}

func (c *Stream) send(request string) {
	m := NewMessage(c.method.Input())
	if err := prototext.Unmarshal([]byte(request), m); err != nil {
		panic(fmt.Sprintf("%s: %v in %.300s", c.step.call, err, request))
	}
	c.step.requests = append(c.step.requests, m)
	c.step.did("sent")
	if c.client == nil {
		return
	}
	// io.EOF says that the server has ended the call; receiving tells how.
	if err := c.client.SendMsg(m); err != nil && !errors.Is(err, io.EOF) {
		c.got(nil, err)
	}
}

// CloseSend tells the server that no more requests follow.
func (c *Stream) CloseSend() {
	if c.client != nil {
		_ = c.client.CloseSend() // it always returns nil
	}
}

func (c *Stream) receive() (proto.Message, error) {
	m := NewMessage(c.method.Output())
	if err := c.client.RecvMsg(m); err != nil {
		return nil, err
	}
	return m, nil
}

// got writes down one answer of the server, or the end of the call, and says whether it counts
// as a message: notices that come and go with versions and timing do not.
func (c *Stream) got(m proto.Message, err error) bool {
	if err != nil {
		if c.err == nil {
			c.err = err
		}
		return false
	}
	if !c.method.IsStreamingServer() {
		c.err = io.EOF
	}
	if c.s.own && !c.s.prune(m) {
		return false
	}
	c.step.responses = append(c.step.responses, m)
	c.step.did("got")
	r, ok := m.(*streams.ReadResp)
	return !ok || r.GetCheckpoint() == nil && r.GetCaughtUp() == nil && r.GetFellBehind() == nil
}

// Wait reads until n messages have come and then until the server is quiet, and returns them all.
func (c *Stream) Wait(n int) []proto.Message {
	if c.in == nil && c.err == nil {
		c.in = make(chan answer)
		go func() {
			for {
				m, err := c.receive()
				select {
				case c.in <- answer{m, err}:
				case <-c.ctx.Done():
					return
				}
				if err != nil {
					return
				}
			}
		}()
	}
	before := len(c.step.responses)
	limit := time.After(c.s.limit)
	for c.err == nil {
		var quiet <-chan time.Time
		if n <= 0 {
			quiet = time.After(c.s.server.Quiet)
		}
		select {
		case a := <-c.in:
			if c.got(a.m, a.err) {
				n--
			}
		case <-quiet:
			return c.step.responses[before:]
		case <-limit:
			if n > 0 {
				c.step.remark(fmt.Sprintf("%d expected messages did not come", n))
			}
			return c.step.responses[before:]
		case <-c.ctx.Done():
			c.err = status.FromContextError(c.ctx.Err()).Err()
		}
	}
	return c.step.responses[before:]
}

// End finishes the call from this side, unless the server has done so.
func (c *Stream) End() {
	c.s.Pause(c.s.server.Settle)
	if c.err == nil {
		c.step.remark("ended by the client")
		c.cancel()
		c.err = status.FromContextError(context.Canceled).Err()
	}
	c.finish()
}

func (c *Stream) finish() {
	if c.client != nil && c.ctx.Err() == nil {
		c.step.trailers = c.client.Trailer()
	}
	c.cancel()
	if c.s.ctx.Err() != nil {
		c.step.remark("the scenario ran out of time")
	}
	if errors.Is(c.err, io.EOF) {
		c.err = nil
	}
	st := status.Convert(c.err)
	if deadline, ok := c.ctx.Deadline(); ok && c.err != nil && time.Now().After(deadline) {
		// Either side may have noticed first.
		st = status.FromContextError(context.DeadlineExceeded)
	}
	c.step.code, c.step.message = st.Code().String(), st.Message()
	for _, detail := range st.Proto().GetDetails() {
		c.step.details = append(c.step.details, detail)
	}
}

// prune takes out of a response what is not this scenario's and says whether anything remains.
func (s *Session) prune(m proto.Message) bool {
	switch m := m.(type) {
	case *streams.ReadResp:
		e := m.GetEvent()
		name := e.GetLink().GetStreamIdentifier().GetStreamName()
		if e.GetLink() == nil {
			name = e.GetEvent().GetStreamIdentifier().GetStreamName()
		}
		return e == nil || strings.HasPrefix(strings.TrimPrefix(string(name), "$$"), s.log.tag)
	case *persistent.ListResp:
		m.Subscriptions = slices.DeleteFunc(m.Subscriptions, func(i *persistent.SubscriptionInfo) bool {
			return !strings.HasPrefix(i.GroupName, s.log.tag)
		})
		slices.SortFunc(m.Subscriptions, func(a, b *persistent.SubscriptionInfo) int {
			return strings.Compare(a.EventSource+a.GroupName, b.EventSource+b.GroupName)
		})
		return true
	}
	wire, _ := proto.Marshal(m)
	return strings.Contains(string(wire), s.log.tag)
}
