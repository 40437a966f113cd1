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

// This file builds TCP stream pages from gRPC replies. A TCP server reads a fixed range of event numbers, and derives
// the next event number and the end-of-stream flag from that range. A gRPC read has only a count, and continues past
// missing events, so we have to work out those fields ourselves.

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
		page.Last = 0
		page.Error = textDenied
	case r.ExceedsFrame():
		page = messages.StreamPage{Result: messages.ReadStreamError, Error: textExceedsFrame, Next: -1, Last: -1, EndOfStream: true, LastCommit: -1}
	}

	r.sendPage(ctx, m.Stream, nil, page.AppendTo(nil))
	return nil
}

// streamPage reads one page of a stream. The events go into r's reply buffer, so the returned page has none.
func (r *read) streamPage(ctx context.Context, m *messages.StreamRead) (page messages.StreamPage, err error) {
	switch {
	case m.Count > maxCount:
		return page, rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case m.From < 0 && !m.Backward:
		return page, rpc.NewStatus(rpc.InvalidArgument, "fromEventNumber should be non negative. (Parameter 'fromEventNumber')")
	case m.Count < 1:
		return page, rpc.NewStatus(rpc.InvalidArgument, "maxCount should be positive. (Parameter 'maxCount')")
	}

	s := streamRange{StreamRead: m, lastAdded: -1, following: -1, firstNumber: -1, last: -1}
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

// streamRange tracks the progress of reading a range of event numbers. Each number is -1 while it is unknown.
type streamRange struct {
	*messages.StreamRead
	lastAdded   int64 // the number of the event most recently added to the page
	following   int64 // the number of the first event received from beyond the range
	firstNumber int64 // the number of the stream's first remaining event, if the server reported it
	last        int64 // the number of the stream's last event
	missing     bool  // whether the server reported that the stream does not exist
}

// limit returns the event number at which the range stops: the highest when reading forward, the lowest when backward.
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

// remainder returns the start and count for reading the rest of the range. The count is 0 if nothing remains. A
// backward read asks for one extra event, to find out whether the stream continues.
func (s *streamRange) remainder() (from, count int64) {
	switch {
	case s.following >= 0, s.Backward && s.lastAdded == 0:
		return 0, 0
	case s.lastAdded < 0 && s.Backward:
		return s.From, int64(s.Count) + 1
	case s.lastAdded < 0:
		return s.From, int64(s.Count)
	case s.Backward:
		return s.lastAdded - 1, s.lastAdded - s.limit() + 1
	}
	return s.lastAdded + 1, s.limit() - s.lastAdded
}

// readRange adds the events in range s to the page, and reports whether the stream exists. If the gRPC call is
// interrupted after delivering an event, a new call reads the remainder.
func (r *read) readRange(ctx context.Context, s *streamRange) (found bool, err error) {
	r.BeginPage()
	for from, left := s.remainder(); left > 0; from, left = s.remainder() {
		before := s.lastAdded
		err := r.ReadStream(ctx, s.StreamRead, from, left, func() bool {
			if r.Got().Content == rpc.HasEvent {
				left--
			}
			wantsMore := r.visitRange(s)
			// Keep reading after the final event, because the server then tells us where the stream ends.
			awaitsEnd := left == 0 && !r.ExceedsFrame()
			return wantsMore || awaitsEnd
		})

		if err == nil {
			break
		}
		if !bridge.IsInterrupted(err) || s.lastAdded == before || ctx.Err() != nil {
			return false, err
		}
	}

	if s.missing || s.last >= 0 || r.ExceedsFrame() {
		return !s.missing, nil
	}
	s.last, found, err = r.ReadLast(ctx, s.Stream)
	return found, err
}

// visitRange processes the server's latest reply, and returns false once the page needs no more events.
func (r *read) visitRange(s *streamRange) bool {
	switch r.Got().Content {
	case rpc.HasEvent:
		n := r.Got().Event.Original().Number
		if s.From < 0 && s.last < 0 {
			s.last = n // we read backward from the end, so this is the last event; ignore any appended meanwhile
		}
		beyondRange := s.Backward && n < s.limit() || !s.Backward && n > s.limit()
		if beyondRange {
			s.following = n
			return false
		}

		r.AddEvent()
		s.lastAdded = n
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

// forwardPage works out where a forward read continues and whether it is finished, by the TCP protocol's rules.
func (r *read) forwardPage(ctx context.Context, s *streamRange) (messages.StreamPage, error) {
	page, end := messages.StreamPage{Last: s.last}, s.limit()
	switch {
	case s.lastAdded >= 0:
		page.Next = s.lastAdded + 1
		page.EndOfStream = s.lastAdded >= s.last
	case s.firstNumber <= end:
		page.Next = min(end, s.last) + 1
		page.EndOfStream = end >= s.last
	case s.firstNumber != s.last+1: // the whole range lies before the first event that still exists
		page.Next = s.firstNumber
	// All of the stream's events have been removed. Imitate a real TCP server, which reports the end of the stream if
	// they expired, but not if they were truncated.
	default:
		lowest, _, err := r.lowestNumber(ctx, s)
		page.Next = s.firstNumber
		page.EndOfStream = lowest <= end
		return page, err
	}
	return page, nil
}

// backwardPage works out where a backward read continues and whether it is finished, by the TCP protocol's rules.
func (r *read) backwardPage(ctx context.Context, s *streamRange) (page messages.StreamPage, err error) {
	start := s.limit()
	hasMore := s.following >= 0
	reachedRangeStart := s.lastAdded == start || start > s.last
	if !hasMore && start > 0 && reachedRangeStart {
		// The events before this page have been removed, so find out why. A real TCP server reports the end of the
		// stream if they were truncated, but not if they expired, and we must do the same.
		var lowest int64
		lowest, hasMore, err = r.lowestNumber(ctx, s)
		hasMore = hasMore && lowest < start
	}

	if hasMore {
		return messages.StreamPage{Next: min(start-1, s.last), Last: s.last}, nil
	}
	return messages.StreamPage{Next: -1, Last: s.last, EndOfStream: true}, err
}

// lowestNumber returns the event number below which the stream's $tb and $maxCount settings hide events. known is false
// if the settings are unavailable, for example because the user may not read the stream's metadata.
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
