package tcp

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// service says how a command is served.
type service struct {
	// serve replies to a request of the user u. It runs in the session's read goroutine. f, and the memory it refers
	// to, are valid until serve returns. An error ends the connection.
	serve func(c *session, f *messages.Frame, u *access.User) error
	// zeroID says that the correlation id of the request may be zero.
	zeroID bool
	// ignored says that the request gets no reply.
	ignored bool
	// filtered: only some versions know the command.
	filtered bool
}

// services has the commands that need to know the user. The others are served by handle. Commands that are in neither
// place are unknown, or only servers send them.
var services = [256]service{
	messages.Ping:                     {serve: (*session).ping, zeroID: true},
	messages.WriteEvents:              {serve: (*session).writeEvents},
	messages.DeleteStream:             {serve: (*session).deleteStream},
	messages.TransactionStart:         {serve: (*session).transactionStart},
	messages.TransactionWrite:         {serve: (*session).transactionWrite},
	messages.TransactionCommit:        {serve: (*session).transactionCommit},
	messages.ScavengeDatabase:         {serve: (*session).scavengeDatabase, zeroID: true},
	messages.ReadEvent:                {serve: (*session).readEvent},
	messages.ReadStreamEventsForward:  {serve: (*session).readStream},
	messages.ReadStreamEventsBackward: {serve: (*session).readStream},
	messages.ReadAllEventsForward:     {serve: (*session).readAll},
	messages.ReadAllEventsBackward:    {serve: (*session).readAll},
	messages.SubscribeToStream:        {serve: (*session).subscribe},
	messages.UnsubscribeFromStream:    {serve: (*session).unsubscribe},

	messages.FilteredReadAllEventsForward:  {serve: (*session).readFiltered, filtered: true},
	messages.FilteredReadAllEventsBackward: {serve: (*session).readFiltered, filtered: true},
	messages.FilteredSubscribeToStream:     {serve: (*session).subscribeFiltered, filtered: true},

	messages.CreatePersistentSubscription:    {serve: (*session).createGroup},
	messages.UpdatePersistentSubscription:    {serve: (*session).updateGroup},
	messages.DeletePersistentSubscription:    {serve: (*session).deleteGroup},
	messages.ConnectToPersistentSubscription: {serve: (*session).connectToGroup},
	messages.PersistentSubscriptionAckEvents: {serve: (*session).ackEvents},
	messages.PersistentSubscriptionNakEvents: {serve: (*session).nakEvents},

	// Answers that a node of a cluster forwards.
	messages.WriteEventsCompleted:       {ignored: true},
	messages.TransactionStartCompleted:  {ignored: true},
	messages.TransactionWriteCompleted:  {ignored: true},
	messages.TransactionCommitCompleted: {ignored: true},
	messages.DeleteStreamCompleted:      {ignored: true},
}

// nodeCommands has the names of the commands between nodes. A real server uses them when it refuses such a command.
var nodeCommands = map[messages.Command]string{
	0x05: "PrepareAck",
	0x06: "CommitAck",
	0x07: "SlaveAssignment",
	0x08: "CloneAssignment",
	0x10: "SubscribeReplica",
	0x11: "ReplicaLogPositionAck",
	0x12: "CreateChunk",
	0x13: "RawChunkBulk",
	0x14: "DataChunkBulk",
	0x15: "ReplicaSubscriptionRetry",
	0x16: "ReplicaSubscribed",
}

// renamedCommands has the names that are different from 20.6 on. For "" the command does not exist any more.
var renamedCommands = map[messages.Command]string{
	0x05:                               "",
	0x06:                               "",
	0x07:                               "FollowerAssignment",
	0x09:                               "DropSubscription",
	0x17:                               "LeaderReplicatedTo",
	messages.ScavengeDatabaseCompleted: "ScavengeDatabaseResponse",
}

const (
	textTrusted     = "Trusted writes aren't accepted over the external TCP interface"
	textOutOfBounds = "Index was outside the bounds of the array."
)

// handle serves a frame. An error ends the connection.
func (c *session) handle(f *messages.Frame) error {
	if err := c.checkCredentials(f); err != nil {
		return err
	}
	if f.Trusted {
		return errProtocol{id: f.ID, text: textTrusted} // a real server has no other protocol error with the id of the request
	}
	switch f.Command {
	case messages.HeartbeatRequest:
		return c.out.sendUrgent(messages.HeartbeatResponse, f.ID)
	case messages.HeartbeatResponse:
		return nil
	case messages.IdentifyClient:
		if c.server.dialect.NoIdentify {
			return c.handleRequest(f)
		}
		c.identify(f)
		return nil
	case messages.Authenticate:
		c.authenticate(f)
		return nil
	case messages.BadRequest, messages.NotHandled:
		if f.Command == messages.NotHandled && c.server.dialect.Generation >= core.Generation226 {
			return c.handleRequest(f)
		}
		c.log.LogAttrs(context.Background(), slog.LevelInfo, "client reported an error", slog.String("command", f.Command.String()))
		return nil
	default:
		return c.handleRequest(f)
	}
}

// maxCredential is the longest login and password from 20.6 on, in bytes.
const maxCredential = 127

// checkCredentials returns an error for credentials that a real server cannot decode. It ends the connection.
func (c *session) checkCredentials(f *messages.Frame) error {
	const text = "Received bad network package. Error: %s length must be less than %d bytes."
	older := c.server.dialect.Generation < core.Generation20
	switch {
	case older && f.HasCredentials && len(f.Password) == 0 && len(f.Body) == 0: // it wants two bytes after the login
		return errProtocol{text: frameText(fmt.Errorf("%w: an empty password before an empty body", messages.ErrMalformed))}
	case older:
		return nil
	case len(f.Login) > 0 && f.Login[0] >= 0x80:
		return errProtocol{text: "Received bad network package. Error: Credentials that begin with a byte over 127 are a token."}
	case len(f.Login) > maxCredential:
		return errProtocol{text: fmt.Sprintf(text, "Login", maxCredential)}
	case len(f.Password) > maxCredential:
		return errProtocol{text: fmt.Sprintf(text, "Password", maxCredential)}
	default:
		return nil
	}
}

// handleRequest finds the user of a request and dispatches it.
func (c *session) handleRequest(f *messages.Frame) error {
	if !c.hasRoom(f.Command) {
		return errProtocol{id: f.ID, text: textNoRoom}
	}
	// Wrong credentials are reported before any other error, even for an unknown command.
	u, err := c.user(f)
	if err != nil {
		return c.notAuthenticated(f, err)
	}
	return c.dispatch(f, u)
}

// dispatch serves a request of a known user.
func (c *session) dispatch(f *messages.Frame, u *access.User) error {
	s := &services[f.Command]
	switch {
	case c.unknownVersion() || f.Command == 0xFF:
		c.badRequest(f, textOutOfBounds)
	case s.ignored:
	case f.ID == (messages.ID{}) && !s.zeroID:
		c.badRequest(f, "")
	case s.serve == nil, s.filtered && !c.server.dialect.Filtered, !numbersFit(c.server.dialect, f):
		c.badRequest(f, "")
	default:
		if refusal := c.refusal(f); refusal != nil && !c.denied(f, u) {
			return c.sendMessage(messages.NotHandled, f.ID, refusal)
		}
		return s.serve(c, f, u)
	}
	return nil
}

// refusal returns the reply to a request that the node does not serve in its state, and nil if it does.
func (c *session) refusal(f *messages.Frame) *pb.NotHandled {
	switch {
	case c.server.node.IsShuttingDown() && f.Command != messages.Ping:
		return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
	case c.server.refuse != nil:
		return c.server.refuse(f)
	default:
		return nil
	}
}

// badRequest refuses a request and keeps the connection. The second line of the text is empty for most errors.
func (c *session) badRequest(f *messages.Frame, second string) {
	c.log.LogAttrs(context.Background(), slog.LevelDebug, "bad request", slog.String("command", f.Command.String()))
	c.sendText(messages.BadRequest, f.ID,
		fmt.Sprintf("Could not unwrap network package for command %s.\n%s", commandName(c.server.dialect, f.Command), second))
}

// commandName returns the name of a command, or its number if this version does not know it.
func commandName(d *core.Rules, command messages.Command) string {
	known := command.Known()
	switch command {
	case messages.FilteredReadAllEventsForward, messages.FilteredReadAllEventsForwardCompleted,
		messages.FilteredReadAllEventsBackward, messages.FilteredReadAllEventsBackwardCompleted,
		messages.FilteredSubscribeToStream, messages.CheckpointReached:
		known = d.Filtered
	case messages.IdentifyClient, messages.ClientIdentified:
		known = !d.NoIdentify
	default:
	}
	name, isNodes := nodeCommands[command]
	if renamed, ok := renamedCommands[command]; ok && d.Generation >= core.Generation20 {
		name, isNodes, known = renamed, renamed != "", false
	}
	switch {
	case known:
		return command.String()
	case isNodes:
		return name
	default:
		return strconv.Itoa(int(command))
	}
}

// ping serves Ping. It may have any body and a zero id.
func (c *session) ping(f *messages.Frame, _ *access.User) error {
	b := messages.AppendFrameStart(c.scratch[:0], messages.Pong, f.ID, nil)
	c.send(append(b, f.Body...))
	return nil
}
