package tcp

import (
	"context"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// identify handles IdentifyClient, in which a client announces its protocol version and connection name. The request
// gets no reply if it is invalid or if the client has already announced an unknown version.
func (c *session) identify(f *messages.Frame) {
	var m pb.IdentifyClient
	if c.unknownVersion() || !c.decode(&identifyShape, f, &m) {
		return
	}

	version := byte(m.GetVersion()) // only the low byte is significant
	c.version.Store(uint32(version))
	c.name = dotnet.DecodeUTF8(m.GetConnectionName())

	c.log.LogAttrs(context.Background(), slog.LevelDebug, "client identified",
		slog.Int("version", int(version)), slog.String("connection_name", m.GetConnectionName()))
	c.sendText(messages.ClientIdentified, f.ID, "")
}

// unknownVersion reports whether the client announced an unsupported protocol version, which makes its requests fail.
func (c *session) unknownVersion() bool { return c.version.Load() > 1 }

// numbers32 reports whether this client must be sent 32-bit event numbers. The oldest server versions send them to all
// clients. Other versions before 22.6 send them to clients that announced protocol version 0 or none.
func (c *session) numbers32() bool {
	d := c.server.dialect
	if d.Numbers32 {
		return true
	}
	return c.version.Load() == 0 && d.Generation < core.Generation226
}

// numberForClient converts the event number that marks a deleted stream to its 32-bit form if the client needs that.
// Other numbers are returned unchanged.
func (c *session) numberForClient(n int64) int64 {
	if n == messages.DeletedNumber && c.numbers32() {
		return messages.DeletedNumber32
	}
	return n
}
