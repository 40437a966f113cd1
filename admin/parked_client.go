package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
)

// ParkedReason summarizes the messages of a group that were parked for the same reason.
type ParkedReason struct {
	Reason         string
	Count          int64
	Oldest, Newest ParkedMessage
}

const maxByReason = 10_000

// ParkedByReason groups the newest 10,000 parked messages by reason, most frequent first. If it cannot connect a client
// (see [Admin.WithClient]), it reads only the newest 1,000 over HTTP. To see whether there are more, compare the sum of
// the counts with [Admin.ParkedCount].
func (a *Admin) ParkedByReason(ctx context.Context, stream, name string) ([]ParkedReason, error) {
	r := a.newReader(ctx)
	defer r.close()
	var found []ParkedReason
	index := map[string]int{}
	for m, err := range r.parked(ctx, stream, name, maxByReason) {
		if err != nil {
			return nil, err
		}
		i, known := index[m.Reason]
		if !known {
			i = len(found)
			index[m.Reason] = i
			found = append(found, ParkedReason{Reason: m.Reason, Newest: m})
		}
		found[i].Count++
		found[i].Oldest = m
	}

	slices.SortStableFunc(found, func(a, b ParkedReason) int { return cmp.Compare(b.Count, a.Count) })
	return found, nil
}

// DiscardParkedUpTo removes the parked messages whose [ParkedMessage.Number] is less than stopAt, which must be at
// least 1. The group does not redeliver them, and their events stay in their streams. Messages that are parked later
// are not affected, however large stopAt is. It works with all server versions, and requires an administrator and a
// client connection (see [Admin.WithClient]).
//
// A concurrent replay can still deliver the messages or park them again. A real server keeps counting them in its
// parkedMessageCount statistic until the next replay or restart, but [Admin.ParkedCount] does not.
func (a *Admin) DiscardParkedUpTo(ctx context.Context, stream, name string, stopAt int64) error {
	op := "discard parked messages of group " + name
	if err := checkStopAt(op, stream, stopAt); err != nil {
		return err
	}
	if a.side.ReadOnly { // a client from WithClient may not be
		return &eventstore.OpError{Op: op, Stream: stream, Err: eventstore.ErrReadOnly}
	}
	if _, err := a.find(ctx, stream, name); err != nil {
		return err
	}

	r := a.newReader(ctx)
	defer r.close()
	c, err := r.client()
	if err != nil {
		return a.failed(op, stream, fmt.Errorf("this requires a TCP or gRPC connection; "+
			"use a tcp:// or kurrentdb:// connection string: %w", err))
	}
	return a.withTimeout(ctx, op, stream, func(ctx context.Context) error {
		oldest, next, err := r.parkedRange(ctx, stream, name)
		stopAt = min(stopAt, next)
		if err != nil || stopAt <= oldest {
			return err
		}
		// TruncateBefore never lowers the truncation point, even if a concurrent replay has just raised it.
		return c.TruncateBefore(ctx, ParkedStream(stream, name), stopAt, eventstore.Options(r.opts...), eventstore.RequireLeader(true))
	})
}

// withTimeout runs f with the timeout of one request. Without a timeout, a client that loses its connection would block
// until it reconnects.
func (a *Admin) withTimeout(ctx context.Context, op, stream string, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, a.side.Timeout)
	defer cancel()
	err := f(limited)
	if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		return a.failed(op, stream, fmt.Errorf("%w after %v", eventstore.ErrTimeout, a.side.Timeout))
	}
	return err
}

// readerOfParked returns a reader that fetches a group's parked messages over TCP or gRPC, or nil to use HTTP instead.
func (a *Admin) readerOfParked(ctx context.Context, stream, name string) *reader {
	// Prefer HTTP, unless the application supplied a client or the stream or group name is unsafe in a URL.
	if a.givenClient == nil && fitsInPath(stream+name) {
		return nil
	}
	r := a.newReader(ctx)
	if _, err := r.client(); err != nil {
		return nil
	}
	return r
}

// parkedRange returns the number of the oldest parked message, and the number that the next parked message will get.
// They are equal if nothing is parked.
func (r *reader) parkedRange(ctx context.Context, stream, name string) (oldest, next int64, err error) {
	if _, err := r.client(); err != nil {
		return r.admin.parkedRangeOverHTTP(ctx, "count parked messages of group "+name, stream, name)
	}
	first, err := r.event(ctx, ParkedStream(stream, name), 0)
	if first == nil {
		return 0, 0, err
	}
	last, err := r.event(ctx, ParkedStream(stream, name), lastEvent)
	if last == nil { // the read failed, or the dead-letter stream has just been emptied
		return 0, 0, err
	}
	return first.Number, last.Number + 1, nil
}

// parked returns at most count parked messages, the newest first.
func (r *reader) parked(ctx context.Context, stream, name string, count int) iter.Seq2[ParkedMessage, error] {
	return func(yield func(ParkedMessage, error) bool) {
		c, err := r.client()
		if err != nil {
			var found []ParkedMessage
			found, err = r.admin.parkedOverHTTP(ctx, stream, name, min(count, maxParked))
			for _, m := range found {
				if !yield(m, nil) {
					return
				}
			}
		} else {
			opts := []eventstore.ReadOption{
				eventstore.Options(r.opts...), eventstore.RequireLeader(true), eventstore.Backward(), eventstore.Limit(int64(count)),
			}
			err = r.admin.withTimeout(ctx, "read parked messages of group "+name, stream, func(ctx context.Context) error {
				for e, err := range c.ReadStream(ctx, ParkedStream(stream, name), eventstore.End, opts...) {
					if err != nil || !yield(parkedMessageOf(e), nil) {
						return err
					}
				}
				return nil
			})
		}
		if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
			yield(ParkedMessage{}, err)
		}
	}
}

// parkedMessageOf converts an entry of a dead-letter stream. The result shares no memory with e.
func parkedMessageOf(e eventstore.ResolvedEvent) ParkedMessage {
	link := e.Original()
	m := ParkedMessage{Number: link.Number}
	m.setReason(link.Metadata)
	if to := e.Event; to != nil && e.Link != nil {
		m.Stream = strings.Clone(to.Stream)
		m.EventNumber = to.Number
		m.EventID = to.ID
		m.EventType = strings.Clone(to.Type)
	} else {
		m.setTarget(string(link.Data))
	}
	return m
}

// setTarget fills in the parked event's number and stream from a reference such as 7@orders.
func (m *ParkedMessage) setTarget(link string) {
	number, stream, _ := strings.Cut(link, "@")
	m.Stream = stream
	m.EventNumber, _ = strconv.ParseInt(number, 10, 64)
}
