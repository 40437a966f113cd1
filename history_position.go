package eventstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Most servers report a position in the middle of a record in the same way as a temporary failure, and with messages that
// differ between versions. So a position is invalid if it is refused so many times while both ends of the log can be
// read. The start counts because a server may keep its old records in an archive.
const (
	refusals        = 5
	refusalPause    = 150 * time.Millisecond
	refusalLifetime = time.Minute // a longer failure of the server can look like an invalid position, so no verdict is final
)

// positionChecks lets all checks of one position share its refusals. Each read inside a record can make a server before 25.0
// return a later event with a wrong stream name, to any client. So the checks take turns until one has read the position, or
// until they have enough refusals together. An entry is removed when a read succeeds, or after refusalLifetime.
type positionChecks struct {
	mu      sync.Mutex
	entries map[positionKey]*positionCheck
}

type positionKey struct {
	connection int64 // another connection can lead to another log
	at         Checkpoint
}

// positionCheck is what the checks of one position have found out.
type positionCheck struct {
	key    positionKey
	expiry *time.Timer

	turn       chan struct{} // has room for one value, whose sender may read the position and use the fields below
	isAccepted bool          // a read has succeeded, so the checks that still wait can read at the same time
	refusals   int
	refusedAt  time.Time
	message    string // of the last refusal
}

// entry returns the entry with a key, which it adds if necessary.
func (s *positionChecks) entry(key positionKey) *positionCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.entries[key]
	if p == nil {
		p = &positionCheck{key: key, turn: make(chan struct{}, 1)}
		p.expiry = time.AfterFunc(refusalLifetime, func() { s.remove(p) })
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
		page, refusal, err := h.readInTurn(ctx, at, opts)
		if refusal == nil {
			return page, err
		}
		if attempt == refusals { // the shared count begins anew on each connection, and might never get there
			return page, invalidPositionError(at, refusal.Message)
		}
	}
}

// invalidPositionError does not wrap the refusal, because readers retry a ServerError.
func invalidPositionError(at Checkpoint, message string) error {
	return fmt.Errorf("%w: no record of %s begins %v; the server says: %s", ErrHistoryChanged, AllStreams, at, message)
}

// takeTurn waits until no other check reads a position. The caller must then receive from the turn of the result.
func (h historyCheck) takeTurn(ctx context.Context, at Checkpoint) (*positionCheck, error) {
	current := func() *positionCheck { return h.c.positions.entry(positionKey{h.c.transport.Connection(), at}) }
	for {
		p := current()
		select {
		case p.turn <- struct{}{}:
		case <-ctx.Done():
			return nil, &OpError{Op: "read", Stream: AllStreams, Err: pause.ContextError(ctx, h.c.State().Err)}
		}
		if p.isAccepted || p == current() {
			return p, nil
		}
		<-p.turn // the entry has expired during the wait, or the client has reconnected
	}
}

// readInTurn calls readPosition and shares the outcome, unless the position is known to be invalid.
func (h historyCheck) readInTurn(ctx context.Context, at Checkpoint, opts []ReadOption) (page Page, refusal *ServerError, err error) {
	p, err := h.takeTurn(ctx, at)
	if err != nil {
		return page, nil, err
	}
	if p.isAccepted {
		<-p.turn
		return h.readPosition(ctx, at, opts)
	}
	defer func() { <-p.turn }()
	if p.refusals == refusals {
		return page, nil, invalidPositionError(at, p.message)
	}
	if p.refusals > 0 {
		if err := pause.For(ctx, refusalPause-time.Since(p.refusedAt)); err != nil {
			return page, nil, err
		}
	}
	page, refusal, err = h.readPosition(ctx, at, opts)
	switch {
	case refusal != nil:
		p.refusals++
		p.refusedAt, p.message = time.Now(), refusal.Message
	case err == nil:
		p.isAccepted = true
		h.c.positions.remove(p)
	}
	return page, refusal, err
}

// readPosition reads once at a checkpoint. The page is empty if the log ends before it. refusal is set, instead of err, if
// the server refuses the position although it can read both ends of its log.
func (h historyCheck) readPosition(ctx context.Context, at Checkpoint, opts []ReadOption) (page Page, refusal *ServerError, err error) {
	page, failure := h.c.ReadPage(ctx, AllStreams, at, 1, opts...)
	if !errors.As(failure, &refusal) {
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
	return page, refusal, nil
}
