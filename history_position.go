package eventstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// These constants decide when we declare a position in $all invalid, meaning that no record starts there. One failed
// read is no proof, because most servers report it like a temporary failure, in words that vary by version. So we
// require several failed reads while the server is otherwise working.
const (
	maxRejections  = 5                      // a log position counts as invalid once this many reads at it are rejected
	rejectionPause = 150 * time.Millisecond // how long to wait before retrying a read that the server rejected
	// rejectionLifetime is how long we remember failed reads at a position. We forget them eventually, because the
	// cause may have been an outage and not the position.
	rejectionLifetime = time.Minute
)

// positionChecks keeps the client from reading again and again at an invalid position in $all. On servers before 25.0,
// each such read can cause any client to receive an event with the wrong stream name. So we count the failed reads at
// each position, across goroutines, and stop at maxRejections. A successful read clears the count, and so does the
// passing of rejectionLifetime.
type positionChecks struct {
	mu      sync.Mutex
	entries map[positionKey]*positionCheck
}

type positionKey struct {
	connection int64 // part of the key because another connection can lead to a different log
	at         Checkpoint
}

// positionCheck counts how often reads at one position in $all have failed, to find out whether it is invalid.
type positionCheck struct {
	key    positionKey
	expiry *time.Timer

	// lock lets only one goroutine at a time read at this position. If the position is invalid, each read can harm the
	// server, so we want as few as possible. It also guards the fields below. Send to lock, receive to unlock.
	lock       chan struct{}
	isAccepted bool // a read at this position has succeeded, so the position is valid
	rejections int
	rejectedAt time.Time
	message    string // the server's message in the last rejection
}

func (s *positionChecks) entry(key positionKey) *positionCheck {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.entries[key]
	if p == nil {
		p = &positionCheck{key: key, lock: make(chan struct{}, 1)}
		p.expiry = time.AfterFunc(rejectionLifetime, func() { s.remove(p) })
		s.entries[key] = p
	}
	return p
}

func (s *positionChecks) remove(p *positionCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.expiry.Stop()
	if s.entries[p.key] == p {
		delete(s.entries, p.key)
	}
}

// readAll reads the first event of $all at or after a checkpoint. If the server keeps rejecting the position, readAll
// concludes that the log was rewritten since we got the checkpoint, and returns ErrHistoryChanged.
func (h historyCheck) readAll(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	for attempt := 1; ; attempt++ {
		page, rejection, err := h.readWithLock(ctx, at, opts)
		if rejection == nil {
			return page, err
		}
		// Limit the attempts here too. readWithLock has a limit, but every reconnect resets its count.
		if attempt == maxRejections {
			return page, invalidPositionError(at, rejection.Message)
		}
	}
}

// invalidPositionError reports that no record starts at a position. It copies the server's message instead of wrapping
// the ServerError, because readers would retry after a ServerError.
func invalidPositionError(at Checkpoint, message string) error {
	return fmt.Errorf("%w: no record of %s begins %v; the server says: %s", ErrHistoryChanged, AllStreams, at, message)
}

// lockPosition waits for the exclusive right to read $all at a position. It returns the record of earlier attempts
// there. To unlock, receive from that record's lock channel.
func (h historyCheck) lockPosition(ctx context.Context, at Checkpoint) (*positionCheck, error) {
	current := func() *positionCheck { return h.c.positions.entry(positionKey{h.c.transport.Connection(), at}) }
	for {
		p := current()
		select {
		case p.lock <- struct{}{}:
		case <-ctx.Done():
			return nil, pause.ContextError(ctx, h.c.State().Err)
		}

		if p.isAccepted || p == current() {
			return p, nil
		}
		<-p.lock // p became outdated while we waited (timeout or reconnect), so unlock it and start over
	}
}

// readWithLock makes one attempt to read $all at a position that may be invalid. Such reads can harm the server, so
// goroutines take turns until one succeeds. After maxRejections failures, it returns an error without reading.
func (h historyCheck) readWithLock(
	ctx context.Context, at Checkpoint, opts []ReadOption,
) (page Page, rejection *ServerError, err error) {
	p, err := h.lockPosition(ctx, at)
	if err != nil {
		return page, nil, err
	}
	if p.isAccepted {
		<-p.lock
		return h.readPosition(ctx, at, opts)
	}
	defer func() { <-p.lock }()

	if p.rejections == maxRejections {
		return page, nil, invalidPositionError(at, p.message)
	}
	if p.rejections > 0 {
		if err := pause.For(ctx, rejectionPause-time.Since(p.rejectedAt)); err != nil {
			return page, nil, err
		}
	}

	page, rejection, err = h.readPosition(ctx, at, opts)
	switch {
	case rejection != nil:
		p.rejections++
		p.rejectedAt = time.Now()
		p.message = rejection.Message
	case err == nil:
		p.isAccepted = true
		h.c.positions.remove(p)
	}
	return page, rejection, err
}

// readPosition reads one event of $all at a checkpoint. If the server refuses, it reads elsewhere too. If that works,
// the position is probably invalid, and the rejection is returned as rejection. A position past the end yields an empty
// page.
func (h historyCheck) readPosition(
	ctx context.Context, at Checkpoint, opts []ReadOption,
) (page Page, rejection *ServerError, err error) {
	page, failure := h.c.ReadPage(ctx, AllStreams, at, 1, opts...)
	rejection, isRejected := errors.AsType[*ServerError](failure)
	if !isRejected {
		return page, nil, failure
	}

	last, err := h.c.ReadEvent(ctx, AllStreams, End, opts...)
	if err != nil {
		return page, nil, failure
	}
	if order, _ := last.Checkpoint().Compare(at); order < 0 {
		return Page{}, nil, nil
	}

	// Try the oldest event too. If that fails, the cause may be an outage of the archive that holds old events.
	if _, err := h.c.ReadPage(ctx, AllStreams, Start, 1, opts...); err != nil {
		return page, nil, failure
	}
	return page, rejection, nil
}
