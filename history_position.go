package eventstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// A read of $all normally fails if it starts in the middle of a record. On most servers, the error looks like that
// of a temporary failure, and its text varies by version. So we blame the position only after several failed reads, and
// only if the server is otherwise working.
const (
	maxRejections  = 5                      // a log position counts as invalid once this many reads at it are rejected
	rejectionPause = 150 * time.Millisecond // minimum time between a rejection and the next read at that position
	// rejectionLifetime is how long we remember that the server rejected reads at a position. The real cause may have
	// been a long outage, so we eventually give the position another chance.
	rejectionLifetime = time.Minute
)

// positionChecks keeps the client from sending many reads at an invalid position in $all. The server rejects such a
// read, but a version before 25.0 can afterwards return an event with the wrong stream name, to any client. So
// goroutines that want to read at the same position take turns, and all give up after maxRejections rejections in
// total. The count is dropped when a read succeeds, or after rejectionLifetime.
type positionChecks struct {
	mu      sync.Mutex
	entries map[positionKey]*positionCheck
}

type positionKey struct {
	connection int64 // part of the key because another connection can lead to a different log
	at         Checkpoint
}

// positionCheck records how the server has answered the reads at one position in $all.
type positionCheck struct {
	key    positionKey
	expiry *time.Timer

	// lock allows one read of this position at a time, so that many goroutines cannot together exceed maxRejections. It
	// also guards the fields below. Send to acquire it, and receive to release it.
	lock       chan struct{}
	isAccepted bool // a read has succeeded, so this log position is valid and readers need not take turns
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

// readAll reads the first event of $all at or after a checkpoint. It fails with ErrHistoryChanged if the server keeps
// rejecting the checkpoint as invalid. For a checkpoint that was once valid, that means that the log has changed.
func (h historyCheck) readAll(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	for attempt := 1; ; attempt++ {
		page, rejection, err := h.readWithLock(ctx, at, opts)
		if rejection == nil {
			return page, err
		}
		// Count attempts here too. readWithLock counts per connection, so repeated reconnects would evade its limit.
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

// lockPosition waits for this goroutine's turn to read at a position in $all. The result says how earlier reads there
// went, so that we need not repeat one that keeps failing. To end the turn, receive from the result's lock channel.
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
		<-p.lock // release and retry: the entry expired while we waited, or the client reconnected
	}
}

// readWithLock makes one attempt to read at a position in $all that may be invalid, by the rules of positionChecks.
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

// readPosition reads one event of $all at a checkpoint. The page is empty past the end of the log. If the server
// refuses this read but serves others, the checkpoint is probably invalid, and rejection is set instead of err.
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

	// Try the oldest event too, because old events may be in separate archive storage, which can fail on its own.
	if _, err := h.c.ReadPage(ctx, AllStreams, Start, 1, opts...); err != nil {
		return page, nil, failure
	}
	return page, rejection, nil
}
