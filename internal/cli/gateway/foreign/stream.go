package foreign

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
	"github.com/goeventstore/eventstore/messages"
)

// A TCP server reads a range of event numbers, and derives the next number and the end flag from that range. gRPC has a count
// instead, and reads on past missing events. This file finds the fields of the TCP page from the replies of gRPC.

func (r *read) serveStream(ctx context.Context) error {
	var m messages.StreamRead
	if err := r.DecodeStream(&m); err != nil {
		return err
	}
	if m.Stream == "" || m.From < -1 {
		return fmt.Errorf("cannot read stream %q from event number %d", m.Stream, m.From)
	}
	page, err := r.StreamPage(ctx, &m, r.streamPage)
	switch {
	case err != nil:
		return err
	case page.Result == messages.ReadStreamAccessDenied:
		page.Last, page.Error = 0, textDenied
	case r.ExceedsFrame():
		page = messages.StreamPage{Result: messages.ReadStreamError, Error: textExceedsFrame, Next: -1, Last: -1, EndOfStream: true, LastCommit: -1}
	}
	r.sendPage(ctx, m.Stream, nil, page.AppendTo(nil))
	return nil
}

// streamPage is a bridge.PageReader.
func (r *read) streamPage(ctx context.Context, m *messages.StreamRead) (page messages.StreamPage, err error) {
	switch {
	case m.Count > maxCount:
		return page, rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case m.From < 0 && !m.Backward:
		return page, rpc.NewStatus(rpc.InvalidArgument, "fromEventNumber should be non negative. (Parameter 'fromEventNumber')")
	case m.Count < 1:
		return page, rpc.NewStatus(rpc.InvalidArgument, "maxCount should be positive. (Parameter 'maxCount')")
	}
	s := streamRange{StreamRead: m, number: -1, following: -1, firstNumber: -1, last: -1}
	found, err := r.readRange(ctx, &s)
	switch {
	case err != nil || !found:
		return messages.StreamPage{Result: messages.ReadStreamNoStream}, err
	case r.ExceedsFrame():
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

// readRange reads the events of a range into the page, and reports whether the stream exists. If a call is interrupted after an
// event, another one reads the rest.
func (r *read) readRange(ctx context.Context, s *streamRange) (found bool, err error) {
	r.BeginPage()
	for from, left := s.rest(); left > 0; from, left = s.rest() {
		before := s.number
		err := r.ReadStream(ctx, s.StreamRead, from, left, func() bool {
			if r.Got().Content == rpc.HasEvent {
				left--
			}
			wantsMore := r.visitRange(s)
			awaitsEnd := left == 0 && !r.ExceedsFrame() // the end of the call has the last number
			return wantsMore || awaitsEnd
		})
		if err == nil {
			break
		}
		if !bridge.IsInterrupted(err) || s.number == before || ctx.Err() != nil {
			return false, err
		}
	}
	if s.missing || s.last >= 0 || r.ExceedsFrame() {
		return !s.missing, nil
	}
	s.last, found, err = r.ReadLast(ctx, s.Stream)
	return found, err
}

// visitRange takes the last reply. It returns false if the page needs no further events.
func (r *read) visitRange(s *streamRange) bool {
	switch r.Got().Content {
	case rpc.HasEvent:
		n := r.Got().Event.Original().Number
		if s.From < 0 && s.last < 0 {
			s.last = n // the stream may grow during the call
		}
		if s.Backward && n < s.limit() || !s.Backward && n > s.limit() {
			s.following = n
			return false
		}
		r.AddEvent()
		s.number = n
		return !r.ExceedsFrame()
	case rpc.HasFirstNumber:
		if s.firstNumber < 0 {
			s.firstNumber = r.Got().Number
		}
	case rpc.HasLastNumber:
		if s.last < 0 {
			s.last = r.Got().Number
		}
	case rpc.HasNotFound:
		s.missing = true
	default:
	}
	return true
}

func (r *read) forwardPage(ctx context.Context, s *streamRange) (messages.StreamPage, error) {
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

func (r *read) backwardPage(ctx context.Context, s *streamRange) (page messages.StreamPage, err error) {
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
func (r *read) lowestNumber(ctx context.Context, s *streamRange) (lowest int64, known bool, err error) {
	if strings.HasPrefix(s.Stream, streammeta.Prefix) {
		return 0, false, nil
	}
	rules, err := r.Rules(ctx, s.Stream)
	if bridge.IsDenied(err) {
		return 0, false, nil
	}
	lowest = rules.TruncateBefore
	if rules.MaxCount > 0 {
		lowest = max(lowest, s.last-rules.MaxCount+1)
	}
	return lowest, err == nil, err
}
