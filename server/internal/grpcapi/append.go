package grpcapi

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// appendToStream handles the Append method. Nothing is stored until the client has sent all of its events.
func (c *call) appendToStream() error {
	c.body = bufio.NewReaderSize(c.body, 2<<10)
	var d singleWrite
	defer d.discard(c)

	if err := d.receiveOptions(c, access.Write); err != nil {
		return err
	}
	if err := d.receiveEvents(c); err != nil {
		return err
	}

	if err := d.write(c); err != nil {
		return err
	}

	if d.outcome.Answer.Result == messages.WrongExpectedVersion {
		return c.queue(&rpcpb.WriteReply{Result: &rpcpb.WriteReply_Conflict_{Conflict: d.conflict()}})
	}
	written := d.written()
	c.out = rpc.EndMessage(written.AppendTo(rpc.BeginMessage(make([]byte, 0, 64))), 0)
	return nil
}

// deleteStream handles the Delete method, or the Tombstone method if hard is true.
func (c *call) deleteStream(hard bool) error {
	var d singleWrite
	defer d.discard(c)
	if err := d.receiveOptions(c, access.Delete); err != nil {
		return err
	}

	d.request.Command = messages.DeleteStream
	d.request.Hard = hard
	if err := d.write(c); err != nil {
		return err
	}

	a := &d.outcome.Answer
	if a.Result == messages.WrongExpectedVersion {
		return rpc.NewStatus(rpc.FailedPrecondition,
			fmt.Sprintf("Delete failed due to WrongExpectedVersion. Stream: %s, Expected version: %d, Actual version: %d", d.stream, d.expected, a.CurrentVersion),
			exception, "wrong-expected-version", "stream-name", d.stream,
			"expected-version", strconv.FormatInt(d.expected, 10), "actual-version", strconv.FormatInt(a.CurrentVersion, 10))
	}
	return c.queue(&rpcpb.DeletionReply{Position: &rpcpb.Position{Commit: uint64(a.Commit), Prepare: uint64(a.Prepare)}})
}

// singleWrite is an append or a delete that is the only write in its gRPC call. It implements core.Requester to receive
// its result.
type singleWrite struct {
	draft
	done chan struct{} // closed when the result has arrived
}

func (d *singleWrite) Reply(_ *core.Origin, outcome *core.Outcome) {
	d.setOutcome(outcome)
	close(d.done)
}

func (d *singleWrite) Flush()           {}
func (d *singleWrite) BodyReleased(int) {}

var errWriteOrder = invalidRequest("The first message must contain the options, and each later message an event.")

// receiveOptions reads and validates the first request, which names the stream and its expected version.
func (d *singleWrite) receiveOptions(c *call, right access.Right) error {
	b, err := c.nextRequest()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	var m rpc.WriteRequest
	if err := m.Decode(b, nil); err != nil {
		return undecodable(err)
	}
	if !m.HasOptions {
		return errWriteOrder
	}

	if status := d.begin(c, &m.Options, nil, right); status != nil {
		return status
	}
	return nil
}

func (d *singleWrite) receiveEvents(c *call) error {
	var m rpc.WriteRequest
	for {
		b, err := c.nextRequest()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}

		if err := m.Decode(b, nil); err != nil {
			return undecodable(err)
		}
		if !m.HasEvent {
			return errWriteOrder
		}

		if status := d.add(c, &m.Event); status != nil {
			return status
		}
	}
}

// write submits the append or delete and waits for its result. A wrong expected version is not returned as an error, so
// the caller must check d.outcome for it.
func (d *singleWrite) write(c *call) error {
	if err := c.checkAcceptsWrites(c.requiresLeader()); err != nil {
		return err
	}

	d.done = make(chan struct{})
	d.submit(c, d)
	select {
	case <-d.done:
	case <-c.ctx.Done():
		return c.ctx.Err()
	}

	switch o := &d.outcome; {
	case o.NotReady:
		return errNotReady
	case o.Rejection != "":
		return rpc.NewStatus(rpc.Unknown, o.Rejection)
	case o.Answer.Result == messages.StreamDeleted:
		return streamIsDeleted(d.stream)
	case o.Answer.Result != messages.Success && o.Answer.Result != messages.WrongExpectedVersion:
		return rpc.NewStatus(rpc.Aborted, "Operation timed out: "+o.Answer.Message)
	}
	return nil
}

// conflict builds the reply to an append that failed because its expected version was wrong.
func (d *singleWrite) conflict() *rpcpb.WriteReply_Conflict {
	expected := uint64(d.expected)
	m := &rpcpb.WriteReply_Conflict{
		OldCurrent:  &rpcpb.WriteReply_Conflict_OldCurrentNoStream{},
		Current:     &rpcpb.WriteReply_Conflict_CurrentNoStream{},
		OldExpected: &rpcpb.WriteReply_Conflict_OldExpectedNumber{OldExpectedNumber: expected},
	}

	if current := d.outcome.Answer.CurrentVersion; current >= 0 {
		m.OldCurrent = &rpcpb.WriteReply_Conflict_OldCurrentNumber{OldCurrentNumber: uint64(current)}
		m.Current = &rpcpb.WriteReply_Conflict_CurrentNumber{CurrentNumber: uint64(current)}
	}

	switch d.expect {
	case rpc.ExpectNumber:
		m.Expected = &rpcpb.WriteReply_Conflict_ExpectedNumber{ExpectedNumber: expected}
	case rpc.ExpectNoStream:
		m.Expected = &rpcpb.WriteReply_Conflict_ExpectedNoStream{}
	case rpc.ExpectAny:
		m.OldExpected = &rpcpb.WriteReply_Conflict_OldExpectedAny{}
		m.Expected = &rpcpb.WriteReply_Conflict_ExpectedAny{}
	case rpc.ExpectExists:
		m.OldExpected = &rpcpb.WriteReply_Conflict_OldExpectedExists{}
		m.Expected = &rpcpb.WriteReply_Conflict_ExpectedExists{}
	}
	return m
}
