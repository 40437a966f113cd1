package tcp

import (
	"encoding/binary"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// readAs returns a log reader that has the permissions of user u and encodes event numbers for this client.
func (c *session) readAs(u *access.User) core.Reader {
	r := c.server.node.Reader(u)
	r.Log = c.log
	r.Numbers32 = c.numbers32()
	return r
}

// readEvent handles a request to read a single event.
func (c *session) readEvent(f *messages.Frame, u *access.User) error {
	var m messages.EventRead
	ok := readEventShape.fits(f.Body, c.lenient()) && m.Decode(f.Body, &c.names) == nil
	if !ok || m.Stream == "" || m.Number < -1 {
		c.badRequest(f, "")
		return nil
	}
	m.Stream = dotnet.DecodeUTF8(m.Stream)

	r := c.readAs(u)
	result, event, text := r.ReadEvent(&m)
	b := messages.AppendFrameStart(c.scratch[:0], messages.ReadEventCompleted, f.ID, nil)
	c.send(messages.AppendEventRead(b, result, event.Event, event.Link, text))
	return nil
}

// readStream handles a request to read a page of a stream, in either direction.
func (c *session) readStream(f *messages.Frame, u *access.User) error {
	m := messages.StreamRead{Backward: f.Command == messages.ReadStreamEventsBackward}
	ok := readStreamShape.fits(f.Body, c.lenient()) && m.Decode(f.Body, &c.names) == nil
	if !ok || m.Stream == "" || m.From < -1 {
		c.badRequest(f, "")
		return nil
	}
	m.Stream = dotnet.DecodeUTF8(m.Stream)

	replyCommand := messages.ReadStreamEventsForwardCompleted
	if m.Backward {
		replyCommand = messages.ReadStreamEventsBackwardCompleted
	}

	r := c.readAs(u)
	b := messages.AppendFrameStart(c.out.newPage(), replyCommand, f.ID, nil)
	p, b := r.AppendStreamPage(b, &m)
	p.Last = c.numberForClient(p.Last)
	if p.Result != messages.ReadStreamAccessDenied || c.server.dialect.Generation < core.Generation20 {
		p.LastCommit = r.At
	}
	return c.sendPage(p.AppendTo(b))
}

// readAll handles a request to read a page of $all, in either direction.
func (c *session) readAll(f *messages.Frame, u *access.User) error {
	m := messages.AllRead{Backward: f.Command == messages.ReadAllEventsBackward}
	if ok := readAllShape.fits(f.Body, c.lenient()) && m.Decode(f.Body) == nil; !ok {
		c.badRequest(f, "")
		return nil
	}
	return c.sendAllPage(f, u, &m)
}

// sendAllPage reads an unfiltered page of $all and sends it to the client.
func (c *session) sendAllPage(f *messages.Frame, u *access.User, m *messages.AllRead) error {
	replyCommand := messages.ReadAllEventsForwardCompleted
	if m.Backward {
		replyCommand = messages.ReadAllEventsBackwardCompleted
	}
	r := c.readAs(u)
	b := messages.AppendFrameStart(c.out.newPage(), replyCommand, f.ID, nil)
	b = r.AppendAllPage(b, m, nil)
	return c.sendPage(b)
}

// sendPage queues b, the encoded reply to a read. The caller must not use b afterward. To imitate EventStoreDB, it does
// not check the maximum frame size, although an oversized reply makes the client disconnect.
func (c *session) sendPage(b []byte) error {
	setLength(b)
	if len(b) > chunkSize {
		return c.out.sendOwned(b)
	}

	// A small page is copied, so its buffer can be reused right away.
	err := c.out.send(b)
	c.out.returnPage(b)
	return err
}

// lengthSize is the size in bytes of the length prefix of a frame.
const lengthSize = 4

// setLength fills in the length prefix of a frame. It does not enforce the maximum frame size.
func setLength(frame []byte) { binary.LittleEndian.PutUint32(frame, uint32(len(frame)-lengthSize)) }
