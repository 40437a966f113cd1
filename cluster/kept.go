package cluster

import (
	"context"
	"sync"
	"time"
)

// keptViews has the views of busy nodes, which stand in for a survey for a while. It also knows the surveys that are
// waiting for such nodes, so that other callers can wait with them. It is safe for concurrent use.
type keptViews struct {
	mu       sync.Mutex
	views    []view
	until    time.Time
	expected map[*survey]struct{}
	arrived  chan struct{} // closed when expected becomes empty, and nil while it is
}

func (k *keptViews) keep(views []view, d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.views, k.until = views, time.Now().Add(d)
}

func (k *keptViews) forget() { k.keep(nil, 0) }

// current returns the views, or nil if their time is over. The caller must not change them.
func (k *keptViews) current() []view {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Now().Before(k.until) {
		return k.views
	}
	return nil
}

// await is like current, but first waits until no survey is expected, or until ctx ends.
func (k *keptViews) await(ctx context.Context) []view {
	arrived := k.arrival()
	if arrived != nil {
		select {
		case <-arrived:
		case <-ctx.Done():
		}
	}
	return k.current()
}

// arrival returns a channel that is closed when no survey is expected any more, or nil if none is.
func (k *keptViews) arrival() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.arrived
}

// expect notes that a survey waits for busy nodes. Whoever runs the survey must call stopExpecting afterward.
func (k *keptViews) expect(s *survey) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.arrived == nil {
		k.expected, k.arrived = make(map[*survey]struct{}), make(chan struct{})
	}
	k.expected[s] = struct{}{}
}

func (k *keptViews) stopExpecting(s *survey) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.expected, s)
	if len(k.expected) == 0 && k.arrived != nil {
		close(k.arrived)
		k.arrived = nil
	}
}
