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

// service describes how the server handles one TCP command.
type service struct {
	// serve handles a request from user u, on the session's read goroutine. Returning an error closes the connection.
	// The frame and its memory are valid only until serve returns.
	serve func(c *session, f *messages.Frame, u *access.User) error
	// zeroID allows the request to have a correlation ID of zero.
	zeroID bool
	// ignored makes the server discard the request without a reply.
	ignored bool
	// filtered marks a command that exists only in server versions with server-side filtering.
	filtered bool
}

// services maps each command that runs as a user to its handler. Connection-level commands, such as heartbeats, are in
// session.handle instead. Any other command is unknown or is sent only by servers.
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

	// Cluster nodes forward these replies to each other, so receiving one is not an error.
	messages.WriteEventsCompleted:       {ignored: true},
	messages.TransactionStartCompleted:  {ignored: true},
	messages.TransactionWriteCompleted:  {ignored: true},
	messages.TransactionCommitCompleted: {ignored: true},
	messages.DeleteStreamCompleted:      {ignored: true},
}

// nodeCommands names the commands that cluster nodes send to each other. EventStoreDB puts the name in its error
// message when a client sends such a command, so we do too.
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

// renamedCommands holds the command names that changed in EventStoreDB 20.6. An empty name marks a removed command.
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

// handle processes one frame from the client. Returning an error closes the connection.
func (c *session) handle(f *messages.Frame) error {
	if err := c.checkCredentials(f); err != nil {
		return err
	}
	if f.Trusted {
		// Reject a frame that claims to be trusted. Include the request's ID in the error, as EventStoreDB does.
		return errProtocol{id: f.ID, text: textTrusted}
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

// maxCredential is the maximum length in bytes of a login or password in EventStoreDB 20.6 and later.
const maxCredential = 127

// checkCredentials returns a protocol error if the imitated server version could not decode the frame's credentials.
func (c *session) checkCredentials(f *messages.Frame) error {
	const text = "Received bad network package. Error: %s length must be less than %d bytes."
	older := c.server.dialect.Generation < core.Generation20
	switch {
	case older && f.HasCredentials && len(f.Password) == 0 && len(f.Body) == 0:
		// Before 20.6, two bytes must follow the login. This frame has only one: the length of its empty password.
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

// handleRequest checks the connection limit and the credentials of a request, and then dispatches it.
func (c *session) handleRequest(f *messages.Frame) error {
	if !c.withinConnectionLimit(f.Command) {
		return errProtocol{id: f.ID, text: textConnectionLimit}
	}

	// Wrong credentials are reported before any other error, even for an unknown command.
	u, err := c.user(f)
	if err != nil {
		return c.notAuthenticated(f, err)
	}
	return c.dispatch(f, u)
}

// dispatch validates a request whose user has been determined, and calls the handler for its command.
func (c *session) dispatch(f *messages.Frame, u *access.User) error {
	s := &services[f.Command]
	supported := s.serve != nil && (!s.filtered || c.server.dialect.Filtered)
	switch {
	case c.unknownVersion() || f.Command == 0xFF:
		c.badRequest(f, textOutOfBounds)
	case s.ignored:
	case f.ID == (messages.ID{}) && !s.zeroID:
		c.badRequest(f, "")
	case !supported || !numbersFit(c.server.dialect, f):
		c.badRequest(f, "")
	default:
		if rejection := c.rejection(f); rejection != nil && !c.denied(f, u) {
			return c.sendMessage(messages.NotHandled, f.ID, rejection)
		}
		return s.serve(c, f, u)
	}
	return nil
}

// rejection returns a NotHandled reply if the node cannot serve the request in its current state, for example during
// shutdown. Otherwise, it returns nil.
func (c *session) rejection(f *messages.Frame) *pb.NotHandled {
	switch {
	case c.server.node.IsShuttingDown() && f.Command != messages.Ping:
		return &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}
	case c.server.reject != nil:
		return c.server.reject(f)
	default:
		return nil
	}
}

// badRequest tells the client that its request could not be decoded, and leaves the connection open. detail is added to
// the error message on a line of its own, and may be empty.
func (c *session) badRequest(f *messages.Frame, detail string) {
	c.log.LogAttrs(context.Background(), slog.LevelDebug, "bad request", slog.String("command", f.Command.String()))
	c.sendText(messages.BadRequest, f.ID,
		fmt.Sprintf("Could not unwrap network package for command %s.\n%s", commandName(c.server.dialect, f.Command), detail))
}

// commandName returns the name of a command for error messages, or its number if the imitated server version lacks it.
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

	name, isNodeCommand := nodeCommands[command]
	if renamed, ok := renamedCommands[command]; ok && d.Generation >= core.Generation20 {
		name = renamed
		isNodeCommand = renamed != ""
		known = false
	}

	switch {
	case known:
		return command.String()
	case isNodeCommand:
		return name
	default:
		return strconv.Itoa(int(command))
	}
}

// ping replies to a Ping with a Pong that echoes its body. Any body and any correlation ID are accepted.
func (c *session) ping(f *messages.Frame, _ *access.User) error {
	b := messages.AppendFrameStart(c.scratch[:0], messages.Pong, f.ID, nil)
	c.send(append(b, f.Body...))
	return nil
}
