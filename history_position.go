package eventstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// A read of $all normally fails if its position is in the middle of a record. We cannot recognize that from the error,
// which on most servers resembles a temporary failure and varies by version. So we consider a position invalid only
// after several reads there have failed while the server is otherwise working.
const (
	maxRejections  = 5                      // a log position counts as invalid once this many reads at it are rejected
	rejectionPause = 150 * time.Millisecond // how long to wait before retrying a read that the server rejected
	// rejectionLifetime is how long we treat a position as invalid after reads there have failed. A long outage makes
	// reads fail in the same way, so we eventually forget the failures and allow new reads.
	rejectionLifetime = time.Minute
)

// positionChecks limits how many reads the client sends for an invalid position in $all. Such reads are harmful: after
// rejecting one, a server before 25.0 can return an event with the wrong stream name, to any client. So goroutines read
// at a position one at a time and share a count of rejections, and all give up when it reaches maxRejections. The count
// is dropped when a read succeeds, or after rejectionLifetime.
type positionChecks struct {
	mu      sync.Mutex
	entries map[positionKey]*positionCheck
}

type positionKey struct {
	connection int64 // part of the key because another connection can lead to a different log
	at         Checkpoint
}

// positionCheck counts rejected reads at one position in $all. One may be bad luck, but many mean an invalid position.
type positionCheck struct {
	key    positionKey
	expiry *time.Timer

	// lock is held during a read at this position. Otherwise many goroutines could send a bad read before the first
	// rejection is counted. It also guards the fields below. Send to acquire it, and receive to release it.
	lock       chan struct{}
	isAccepted bool // is true once a read has succeeded, so that we need no longer count or serialize reads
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

// readAll reads the first event of $all at or after a checkpoint. If the server repeatedly rejects the position, the
// error is ErrHistoryChanged, because a position that was once valid becomes invalid only if the log is rewritten.
func (h historyCheck) readAll(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	for attempt := 1; ; attempt++ {
		page, rejection, err := h.readWithLock(ctx, at, opts)
		if rejection == nil {
			return page, err
		}
		// The count in readWithLock restarts on each new connection, so this loop needs a limit of its own.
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

// lockPosition returns the record of earlier reads at a position in $all, with its lock held so that no other goroutine
// reads there meanwhile. The caller must release the lock by receiving from the record's lock channel.
func (h historyCheck) lockPosition(ctx context.Context, at Checkpoint) (*positionCheck, error) {
	current := func() *positionCheck { return h.c.positions.entry(positionKey{h.c.transport.Connection(), at}) }
	for {
		p := current()
		select {
		case p.lock <- struct{}{}:
		case <-ctx.Done():
			return nil, &OpError{Op: "read", Stream: AllStreams, Err: pause.ContextError(ctx, h.c.State().Err)}
		}

		if p.isAccepted || p == current() {
			return p, nil
		}
		<-p.lock // p expired or the client reconnected while we waited, so unlock p and get its replacement
	}
}

// readWithLock tries once to read $all at a checkpoint. Until a read there has succeeded, the position may be invalid.
// So goroutines read there one at a time, and all give up once the server has rejected maxRejections reads.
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

// readPosition reads one event of $all at a checkpoint. The page is empty if the log ends before the checkpoint. If
// only this read fails while reads elsewhere work, the position is probably invalid, and the second result is set.
func (h historyCheck) readPosition(
	ctx context.Context, at Checkpoint, opts []ReadOption,
) (page Page, rejection *ServerError, err error) {
	page, failure := h.c.ReadPage(ctx, AllStreams, at, 1, opts...)
	if !errors.As(failure, &rejection) {
		return page, nil, failure
	}

	last, err := h.c.ReadEvent(ctx, AllStreams, End, opts...)
	if err != nil {
		return page, nil, failure
	}
	if order, _ := last.Checkpoint().Compare(at); order < 0 {
		return Page{}, nil, nil
	}

	// Old events may be in separate archive storage. If the oldest is unreadable too, the position may not be at fault.
	if _, err := h.c.ReadPage(ctx, AllStreams, Start, 1, opts...); err != nil {
		return page, nil, failure
	}
	return page, rejection, nil
}
