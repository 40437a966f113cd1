package bridge

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// command says how the bridge serves the frames of a command. One of its functions is set. A function sends its replies
// itself, or returns an error for refuse.
type command struct {
	inOrder func(*Bridge, *messages.Frame) error  // runs in the read loop
	once    func(*request, context.Context) error // runs in a goroutine, for at most Config.Timeout
	lasting func(*request, context.Context) error // runs in a goroutine, until the client unsubscribes

	isPage    bool // once needs a cursor
	isPrivate bool // it needs Config.OwnClient
}

var commands = [256]command{
	messages.HeartbeatRequest:  {inOrder: (*Bridge).heartbeat},
	messages.HeartbeatResponse: {inOrder: func(*Bridge, *messages.Frame) error { return nil }},
	messages.IdentifyClient:    {inOrder: (*Bridge).identify},
	messages.Ping:              {once: (*request).ping},
	messages.Authenticate:      {once: (*request).authenticate},
	messages.ScavengeDatabase:  {once: (*request).scavenge},

	messages.WriteEvents:       {inOrder: (*Bridge).appendEvents},
	tcpext.AppendStreams:       {once: (*request).appendStreams, isPrivate: true},
	messages.DeleteStream:      {once: (*request).deleteStream},
	messages.TransactionStart:  {inOrder: (*Bridge).refuseTransaction},
	messages.TransactionWrite:  {inOrder: (*Bridge).refuseTransaction},
	messages.TransactionCommit: {inOrder: (*Bridge).refuseTransaction},

	messages.ReadEvent:                     {once: (*request).readEvent},
	tcpext.CheckLeader:                     {once: (*request).checkLeader, isPrivate: true},
	messages.ReadStreamEventsForward:       {once: (*request).readStream, isPage: true},
	messages.ReadStreamEventsBackward:      {once: (*request).readStream, isPage: true},
	messages.ReadAllEventsForward:          {once: (*request).readAll, isPage: true},
	messages.ReadAllEventsBackward:         {once: (*request).readAll, isPage: true},
	messages.FilteredReadAllEventsForward:  {once: (*request).readAll, isPage: true},
	messages.FilteredReadAllEventsBackward: {once: (*request).readAll, isPage: true},
	tcpext.CloseCursor:                     {inOrder: (*Bridge).closeCursor},

	messages.SubscribeToStream:         {lasting: (*request).subscribe},
	messages.FilteredSubscribeToStream: {lasting: (*request).subscribe},
	messages.UnsubscribeFromStream:     {inOrder: (*Bridge).unsubscribe},

	messages.CreatePersistentSubscription:    {once: (*request).changeGroup},
	messages.UpdatePersistentSubscription:    {once: (*request).changeGroup},
	messages.DeletePersistentSubscription:    {once: (*request).deleteGroup},
	tcpext.GetGroupInfo:                      {once: (*request).getGroupInfo, isPrivate: true},
	messages.ConnectToPersistentSubscription: {lasting: (*request).joinGroup},
	messages.PersistentSubscriptionAckEvents: {inOrder: (*Bridge).ack},
	messages.PersistentSubscriptionNakEvents: {inOrder: (*Bridge).nack},
}

// request is a frame that a goroutine serves.
type request struct {
	*Bridge
	sender
	command      messages.Command
	id           messages.ID
	body         []byte
	subscription *subscription // of a lasting request

	// For a page:
	cursor       *cursor
	temporary    cursor
	part         tcpext.Part
	isPartOfRead bool // the request is a PageRequest
	proof        pageProof
	lastID       uuid.UUID // see tcpext.AppendLastID
	meter        Meter     // nil without Config.Foreign

	names       messages.Names
	got         rpc.ReadReply // the last reply to a read
	out         []byte        // frames that are not sent yet
	event, link []byte        // the encoded records of got
}

// requests has the memory of earlier requests.
var requests = sync.Pool{New: func() any { return new(request) }}

// maxKept is the size of the largest buffer that is used again.
const maxKept = 1 << 20

// emptied returns a buffer for further use, or nil if it is larger than limit.
func emptied(b []byte, limit int) []byte {
	if cap(b) > limit {
		return nil
	}
	return b[:0]
}

func (b *Bridge) dispatch(f *messages.Frame) {
	err := b.cutToken(f)
	c := &commands[f.Command]
	switch {
	case err != nil:
	case c.inOrder != nil:
		err = c.inOrder(b, f)
	default:
		err = b.start(c, f)
	}
	if err != nil {
		b.refuse(f.ID, err)
	}
}

// start serves a frame in a new goroutine.
func (b *Bridge) start(c *command, f *messages.Frame) error {
	b.announce(nil)
	authorization, err := b.authorizationOf(f)
	isRead := c.isPage || f.Command == messages.ReadEvent
	isForeignRead := isRead && b.cfg.Foreign != nil
	var r *request
	switch {
	case err != nil:
		return err
	case c.lasting != nil:
		r = new(request) // one from the pool would keep the memory of a page
	case c.once == nil, c.isPrivate && !b.cfg.OwnClient:
		return tcpext.Unsupported.Errorf("%s", f.Command)
	case isForeignRead:
		if !b.cfg.Foreign.AdmitRead(b.ctx) {
			return nil
		}
		r = new(request) // it may wait for long
	case b.slots != nil && !TakeSlot(b.ctx, b.slots):
		return nil
	default:
		r = requests.Get().(*request)
	}
	r.Bridge = b
	r.sender = sender{authorization: authorization}
	r.command = f.Command
	r.id = f.ID
	r.body = append(r.body, f.Body...)
	if c.isPage {
		r.takeCursor()
	}
	switch {
	case c.lasting != nil:
		r.startSubscription(c.lasting)
	case isForeignRead:
		b.goroutines.Go(func() { b.cfg.Foreign.ServeRead(b.ctx, Reader{r}) })
	default:
		b.goroutines.Go(func() { r.serveOnce(c.once) })
	}
	return nil
}

// TakeSlot waits until slots has room for a value, and adds one. It returns false if ctx ends first.
func TakeSlot(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (r *request) serveOnce(serve func(*request, context.Context) error) {
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.Timeout)
	defer cancel()
	err := serve(r, ctx)
	r.returnCursor()
	if err != nil {
		r.refuse(r.id, err)
	}
	if r.slots != nil {
		<-r.slots
	}
	*r = request{
		names: r.names, body: emptied(r.body, maxKept), out: emptied(r.out, maxKept),
		event: emptied(r.event, maxKept), link: emptied(r.link, maxKept),
	}
	requests.Put(r)
}

// unmarshal decodes the body of the request.
func (r *request) unmarshal(m proto.Message) error {
	return messages.Reply{Command: r.command, Body: r.body}.Unmarshal(m)
}

// answer sends a generated message. It returns nil, so that the function of a command can end with it.
func (r *request) answer(c messages.Command, m proto.Message) error {
	r.reply(r.id, messages.Of(c, m))
	return nil
}

func (b *Bridge) heartbeat(f *messages.Frame) error {
	b.reply(f.ID, messages.Raw(messages.HeartbeatResponse, nil))
	return nil
}

// maxName is how many bytes of the name of a client the node gets.
const maxName = 256

func (b *Bridge) identify(f *messages.Frame) error {
	var m pb.IdentifyClient
	if err := (messages.Reply{Command: f.Command, Body: f.Body}).Unmarshal(&m); err != nil {
		return err
	}
	name := m.GetConnectionName()
	name = strings.TrimSpace(strings.Map(printable, name[:min(len(name), maxName)]))
	b.name.Store(&name)
	b.reply(f.ID, messages.Raw(messages.ClientIdentified, nil))
	return nil
}

// printable replaces the characters that a header cannot have.
func printable(r rune) rune {
	if r < ' ' || r > '~' {
		return '?'
	}
	return r
}

// ping replies when the node has, and after earlier acks.
func (r *request) ping(ctx context.Context) error {
	if err := r.waitForGroups(ctx); err != nil {
		return err
	}
	if err := r.unary(ctx, r.sender, methodFeatures, &rpcpb.Empty{}, &rpcpb.Empty{}); err != nil {
		return err
	}
	r.reply(r.id, messages.Raw(messages.Pong, r.body))
	return nil
}

// authenticate checks the credentials of the frame.
func (r *request) authenticate(ctx context.Context) error {
	if r.authorization == "" && r.cfg.Token == nil {
		return rpc.NewStatus(rpc.Unauthenticated, "Not Authenticated")
	}
	if err := r.unary(ctx, r.sender, methodFeatures, &rpcpb.Empty{}, &rpcpb.Empty{}); err != nil {
		return err
	}
	r.reply(r.id, messages.Raw(messages.Authenticated, nil))
	return nil
}

func (r *request) scavenge(ctx context.Context) error {
	var started rpcpb.ScavengeReply
	err := r.unary(ctx, r.sender, methodScavenge, &rpcpb.ScavengeRequest{Options: &rpcpb.ScavengeRequest_Options{Threads: 1}}, &started)
	result := pb.ScavengeDatabaseResponse_Started
	kind, status := kindOf(err)
	switch {
	case kind == denied:
		result = pb.ScavengeDatabaseResponse_Unauthorized
	case kind == undecided, mayBeApplied(err):
		return r.unknownOutcome(status)
	case err != nil:
		return err
	case started.GetResult() == rpcpb.ScavengeReply_InProgress:
		result = pb.ScavengeDatabaseResponse_InProgress
	}
	return r.answer(messages.ScavengeDatabaseCompleted, &pb.ScavengeDatabaseResponse{Result: &result, ScavengeId: proto.String(started.GetId())})
}

// refuseTransaction replies as the servers do that have TCP and no transactions.
func (b *Bridge) refuseTransaction(f *messages.Frame) error {
	result := messages.InvalidTransaction.Enum()
	text := proto.String(tcpext.Unsupported.Text("transactions; append the events with one call"))
	none := proto.Int64(-1)
	var m proto.Message
	switch f.Command {
	case messages.TransactionStart:
		m = &pb.TransactionStartCompleted{TransactionId: none, Result: result, Message: text}
	case messages.TransactionWrite:
		m = &pb.TransactionWriteCompleted{TransactionId: none, Result: result, Message: text}
	default:
		m = &pb.TransactionCommitCompleted{TransactionId: none, Result: result, Message: text, FirstEventNumber: none, LastEventNumber: none}
	}
	b.reply(f.ID, messages.Of(f.Command+1, m))
	return nil
}

// ErrNoReply ends a request without a reply, because the TCP protocol has none that is true. The client then reports a
// timeout, and knows that the request may have been carried out.
var ErrNoReply = errors.New("the request has no reply")
