package bridge

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
	"github.com/goeventstore/eventstore/messages"
)

// A TCP server reads a range of event numbers, and derives the next number and the end flag from that range. gRPC has a count
// instead, and reads on past missing events. This file finds the fields of the TCP page from the replies of gRPC.

// readStreamExactly is readStream for Config.ExactPages.
func (r *request) readStreamExactly(ctx context.Context, m *messages.StreamRead) error {
	if m.Stream == "" || m.From < -1 {
		return fmt.Errorf("cannot read stream %q from event number %d", m.Stream, m.From)
	}
	page, err := r.streamPage(ctx, m, r.exactStreamPage)
	switch {
	case err != nil:
		return err
	case page.Result == messages.ReadStreamAccessDenied:
		page.Last, page.Error = 0, textDenied
	case r.exceedsFrame():
		page = emptyPage
		page.Result, page.Error = messages.ReadStreamError, textExceedsFrame
	}
	r.out = page.AppendTo(r.out)
	return r.sendPage(ctx, m.Stream)
}

// exactStreamPage is the pageReader for Config.ExactPages.
func (r *request) exactStreamPage(ctx context.Context, m *messages.StreamRead) (page messages.StreamPage, err error) {
	switch {
	case m.Count > maxCount:
		return page, rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case m.From < 0 && !m.Backward:
		return page, rpc.NewStatus(rpc.InvalidArgument, "fromEventNumber should be non negative. (Parameter 'fromEventNumber')")
	case m.Count < 1:
		return page, rpc.NewStatus(rpc.InvalidArgument, "maxCount should be positive. (Parameter 'maxCount')")
	}
	s := streamRange{StreamRead: m, number: -1, following: -1, firstNumber: -1, last: -1}
	switch found, err := r.readRange(ctx, &s); {
	case err != nil || !found:
		return messages.StreamPage{Result: messages.ReadStreamNoStream}, err
	case r.exceedsFrame():
		return page, nil
	case m.Backward:
		return r.backwardPage(ctx, &s)
	}
	return r.forwardPage(ctx, &s)
}

// streamRange has what the node has said about a range. Each number is -1 while it is unknown.
type streamRange struct {
	*messages.StreamRead
	number      int64 // of the last event in the page
	following   int64 // of the first event beyond the range
	firstNumber int64 // where the node has continued after an empty first page of its own
	last        int64 // of the stream
	missing     bool  // the stream is not found
}

// limit returns the last number of the range in the direction of the read.
func (s *streamRange) limit() int64 {
	count := int64(s.Count)
	switch {
	case !s.Backward:
		return min(s.From, math.MaxInt64-count+1) + count - 1
	case s.From < 0:
		return max(0, s.last-count+1)
	}
	return max(0, s.From-count+1)
}

// rest returns the call for the part of the range that is not read yet. The count is 0 if there is none. A backward call has one
// more event, which shows whether the stream goes on.
func (s *streamRange) rest() (from, count int64) {
	switch {
	case s.following >= 0, s.Backward && s.number == 0:
		return 0, 0
	case s.number < 0 && s.Backward:
		return s.From, int64(s.Count) + 1
	case s.number < 0:
		return s.From, int64(s.Count)
	case s.Backward:
		return s.number - 1, s.number - s.limit() + 1
	}
	return s.number + 1, s.limit() - s.number
}

// readRange reads the events of a range into r.out, and reports whether the stream exists. If a call is interrupted after an
// event, another one reads the rest.
func (r *request) readRange(ctx context.Context, s *streamRange) (found bool, err error) {
	r.beginReply(r.command + 1)
	for from, left := s.rest(); left > 0; from, left = s.rest() {
		before := s.number
		_, err := r.read(ctx, inStream(s.Stream, from, s.Backward, s.ResolveLinks), left, func() bool {
			if r.got.Content == rpc.HasEvent {
				left--
			}
			return r.visitRange(s) || left == 0 && !r.exceedsFrame() // the end of the call has the last number
		})
		if err == nil {
			break
		}
		if !isInterrupted(err) || s.number == before || ctx.Err() != nil {
			return false, err
		}
	}
	if s.missing || s.last >= 0 || r.exceedsFrame() {
		return !s.missing, nil
	}
	found, err = r.readOne(ctx, s.Stream, -1, false, nil)
	s.last = r.got.Number
	return found, err
}

// visitRange takes the reply in r.got. It returns false if the page needs no further events.
func (r *request) visitRange(s *streamRange) bool {
	switch r.got.Content {
	case rpc.HasEvent:
		n := r.got.Event.Original().Number
		if s.From < 0 && s.last < 0 {
			s.last = n // the stream may grow during the call
		}
		if s.Backward && n < s.limit() || !s.Backward && n > s.limit() {
			s.following = n
			return false
		}
		r.out, s.number = r.appendEvent(r.out, 1), n
		return !r.exceedsFrame()
	case rpc.HasFirstNumber:
		if s.firstNumber < 0 {
			s.firstNumber = r.got.Number
		}
	case rpc.HasLastNumber:
		if s.last < 0 {
			s.last = r.got.Number
		}
	case rpc.HasNotFound:
		s.missing = true
	default:
	}
	return true
}

func (r *request) forwardPage(ctx context.Context, s *streamRange) (messages.StreamPage, error) {
	page, end := messages.StreamPage{Last: s.last}, s.limit()
	switch {
	case s.number >= 0:
		page.Next, page.EndOfStream = s.number+1, s.number >= s.last
	case s.firstNumber <= end:
		page.Next, page.EndOfStream = min(end, s.last)+1, end >= s.last
	case s.firstNumber != s.last+1: // the range is before the first event that can be read
		page.Next = s.firstNumber
	default: // no event is left. That is the end if they have expired, and not if the stream is truncated
		lowest, _, err := r.lowestNumber(ctx, s)
		page.Next, page.EndOfStream = s.firstNumber, lowest <= end
		return page, err
	}
	return page, nil
}

func (r *request) backwardPage(ctx context.Context, s *streamRange) (page messages.StreamPage, err error) {
	start := s.limit()
	goesOn := s.following >= 0
	if !goesOn && start > 0 && (s.number == start || start > s.last) {
		// No earlier event is left. That is the end if the stream is truncated, and not if they have expired.
		var lowest int64
		lowest, goesOn, err = r.lowestNumber(ctx, s)
		goesOn = goesOn && lowest < start
	}
	if goesOn {
		return messages.StreamPage{Next: min(start-1, s.last), Last: s.last}, nil
	}
	return messages.StreamPage{Next: -1, Last: s.last, EndOfStream: true}, err
}

// lowestNumber returns the lowest event number that $tb and $maxCount allow. known is false if the user may not read the metadata.
func (r *request) lowestNumber(ctx context.Context, s *streamRange) (lowest int64, known bool, err error) {
	if strings.HasPrefix(s.Stream, streammeta.Prefix) {
		return 0, false, nil
	}
	rules, _, err := r.readRules(ctx, s.Stream)
	if kind, _ := kindOf(err); kind == denied {
		return 0, false, nil
	}
	lowest = rules.TruncateBefore
	if rules.MaxCount > 0 {
		lowest = max(lowest, s.last-rules.MaxCount+1)
	}
	return lowest, err == nil, err
}

// resultWithoutEvent returns the result for an event that is not found. A TCP server reports success for missing metadata of a
// stream that has had events. If the node does not say whether it has, the result stays.
func (r *request) resultWithoutEvent(ctx context.Context, stream string, result messages.ReadEventResult) (messages.ReadEventResult, error) {
	original, isMetadata := strings.CutPrefix(stream, streammeta.Prefix)
	if !isMetadata || original == "" {
		return result, nil
	}
	switch last, err := r.lastNumber(ctx, original); {
	case errors.Is(err, errLarge): // only an event is large
		return messages.ReadEventSuccess, nil
	case errors.Is(err, errNoReply):
		return result, errSilent
	case err == nil && last >= 0 && last != messages.DeletedNumber:
		return messages.ReadEventSuccess, nil
	}
	return result, nil
}
