package eventstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// These constants decide when a position in $all counts as invalid. Most servers reject a position in the middle of a
// record in the same way as they report a temporary failure, with messages that differ between versions. So a position
// is invalid only if it is rejected repeatedly while both ends of the log can be read. The start of the log is tested
// too, because a server may keep its old records in an archive.
const (
	maxRejections  = 5                      // rejections after which a position is invalid
	rejectionPause = 150 * time.Millisecond // minimum time between a rejection and the next read at that position

	// rejectionLifetime is how long the rejections of a position are remembered. A long failure of the server can look
	// like an invalid position, so no position counts as invalid forever.
	rejectionLifetime = time.Minute
)

// positionChecks limits how often the client reads at a position in $all that may be invalid. Such reads are harmful:
// after a read inside a record, a server before 25.0 can return a later event with a wrong stream name, to any client.
//
// So all goroutines that test one position share an entry that counts the server's rejections. They read one at a time,
// until a read succeeds or the count reaches maxRejections. A successful read removes the entry, as does its expiry
// after rejectionLifetime.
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

	// lock is a channel of capacity 1: send to acquire it, receive to release it. Its holder may read at the
	// position and use the fields below.
	lock       chan struct{}
	isAccepted bool // a read at the position has succeeded, so the waiting goroutines may read concurrently
	rejections int
	rejectedAt time.Time
	message    string // the server's message in the last rejection
}

// entry returns the record of how the server has answered reads at a position, creating it if necessary.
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

// readAll reads the first record of AllStreams at or after a checkpoint. If the position is invalid, the error matches
// ErrHistoryChanged.
func (h historyCheck) readAll(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	for attempt := 1; ; attempt++ {
		page, rejection, err := h.readWithLock(ctx, at, opts)
		if rejection == nil {
			return page, err
		}
		// Give up after maxRejections attempts of this loop too. The shared count in positionChecks restarts on each
		// connection, so it might never get that high.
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

// lockPosition waits until no other goroutine holds the lock of the position, and returns the position's shared state
// with its lock held. The caller must release the lock by receiving from the channel.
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

// readWithLock makes one attempt to read at a position in $all, and records whether the server accepted the position.
// Goroutines that read at the same position share that result. Until the server has accepted the position, a lock makes
// them take turns. If the position is already known to be invalid, readWithLock fails without a request.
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

// readPosition reads one record of $all at a checkpoint. The page is empty if the log ends before the checkpoint. If
// the server rejects the position although it can read both ends of its log, the ServerError is returned as the second
// result, and err is nil.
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

	if _, err := h.c.ReadPage(ctx, AllStreams, Start, 1, opts...); err != nil {
		return page, nil, failure
	}
	return page, rejection, nil
}
