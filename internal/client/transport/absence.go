package transport

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/messages"
)

// errBehind says that the reads of a node do not show all that the leader has stored.
var errBehind = errors.New("the node has not caught up with the leader")

// ReadUpToDate calls read when the node shows all that was stored in a stream before the call, so that whatever read
// does not find is absent. No read alone proves that, even if it requires the leader: from 23.10 on, a node that has just
// been elected serves reads before it has indexed the last writes of its predecessor. But it takes no appends yet.
//
// So ReadUpToDate gets the last event number from an append without events, and waits until a read has that number too.
// If the connection changes before read returns, it starts again. The user needs the rights to write and to read.
func (t *Transport) ReadUpToDate(ctx context.Context, credentials []byte, stream string, requireLeader bool, read func() error) error {
	waits := t.Backoff()
	wanted := int64(math.MaxInt64)
	for attempts := 1; ; attempts++ {
		on := t.live.Load()
		last, err := t.lastByAppending(ctx, credentials, stream, requireLeader)
		if err == nil {
			wanted = min(wanted, last) // a follower may never reach the newest number of a busy stream
			err = t.checkReadsReach(ctx, credentials, stream, requireLeader, wanted)
		}
		if err == nil {
			err = read()
		}
		moved := on == nil || t.live.Load() != on
		switch {
		case err == nil && moved:
			err = conn.ErrLost
		case !errors.Is(err, errBehind) && !errors.Is(err, conn.ErrTimeout):
			return err
		}
		if t.MaxAttempts > 0 && attempts >= t.MaxAttempts {
			return fmt.Errorf("%w: %w", ErrRetriesExhausted, err)
		}
		if moved { // a lost connection has its own pauses
			continue
		}
		if stopped := Sleep(ctx, waits); stopped != nil {
			return fmt.Errorf("%w (last failure: %w)", stopped, err)
		}
	}
}

// emptyAppend is an append that does not wait for earlier ones, which may be waiting for its result.
type emptyAppend struct{ messages.Append }

// The expected versions of an emptyAppend.
const (
	expectExists = -4      // with Any, it would undelete a soft-deleted stream
	expectNever  = 1 << 62 // for a metadata stream, where any successful append undeletes the original stream
)

// lastByAppending returns the last event number that the leader's writer knows, or -1 if the stream is missing or
// deleted. It changes no stream.
func (t *Transport) lastByAppending(ctx context.Context, credentials []byte, stream string, requireLeader bool) (int64, error) {
	request := &emptyAppend{messages.Append{Stream: stream, Expected: expectExists, RequireLeader: requireLeader}}
	if queueName(stream) != stream {
		request.Expected = expectNever
	}
	var m messages.AppendCompleted
	err := t.roundTrip(ctx, credentials, request, m.Decode)
	switch {
	case err != nil:
		return 0, err
	case m.Result == messages.Success:
		return m.Last, nil
	case m.Result == messages.WrongExpectedVersion && m.HasCurrent:
		return m.CurrentVersion, nil
	case m.Result == messages.AccessDenied:
		return 0, ErrAccessDenied
	}
	return -1, ResultTimeout(m.Result, m.Message)
}

// checkReadsReach returns errBehind if the node's reads of a stream end before an event number. It leaves a refusal to
// the read that follows.
func (t *Transport) checkReadsReach(ctx context.Context, credentials []byte, stream string, requireLeader bool, number int64) error {
	if number < 0 {
		return nil
	}
	var page messages.StreamPage
	request := &messages.StreamRead{Stream: stream, From: -1, Count: 1, Backward: true, RequireLeader: requireLeader}
	if err := t.roundTrip(ctx, credentials, request, page.Decode); err != nil {
		return err
	}
	isServed := page.Result == messages.ReadStreamSuccess || page.Result == messages.ReadStreamNoStream
	if isServed && page.Last < number {
		return fmt.Errorf("%w: it has event %d instead of %d", errBehind, page.Last, number)
	}
	return nil
}

// roundTrip makes a call, and decodes its reply.
func (t *Transport) roundTrip(ctx context.Context, credentials []byte, r messages.Request, decode func(body []byte) error) error {
	call := t.Begin(r, credentials)
	defer call.Recycle()
	if err := call.Do(ctx); err != nil {
		return err
	}
	if err := decode(call.Answer.Body); err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	return nil
}
