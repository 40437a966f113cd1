package tcp

import (
	"context"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// identify serves IdentifyClient. Invalid requests get no reply, and neither does any request after an unknown
// version. Only the low byte of the version counts.
func (c *session) identify(f *messages.Frame) {
	var m pb.IdentifyClient
	if c.unknownVersion() || !c.decode(&identifyShape, f, &m) {
		return
	}
	version := byte(m.GetVersion())
	c.version.Store(uint32(version))
	c.name = dotnet.DecodeUTF8(m.GetConnectionName())
	c.log.LogAttrs(context.Background(), slog.LevelDebug, "client identified",
		slog.Int("version", int(version)), slog.String("connection_name", m.GetConnectionName()))
	c.sendText(messages.ClientIdentified, f.ID, "")
}

// unknownVersion reports whether the client has named an unknown version. All its requests are bad requests then.
func (c *session) unknownVersion() bool { return c.version.Load() > 1 }

// numbers32 reports whether the client has 32-bit event numbers. These are clients that did not identify themselves, or
// did so with version 0, which the newest versions of the server ignore.
func (c *session) numbers32() bool {
	d := c.server.dialect
	return d.Numbers32 || c.version.Load() == 0 && d.Generation < core.Generation226
}

// numberForClient returns an event number in the size that the client knows.
func (c *session) numberForClient(n int64) int64 { return deletedNumberFor(n, c.numbers32()) }

func deletedNumberFor(n int64, narrow bool) int64 {
	if narrow && n == messages.DeletedNumber {
		return messages.DeletedNumber32
	}
	return n
}
