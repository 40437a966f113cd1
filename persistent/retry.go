package persistent

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

const (
	firstBackoff   = 100 * time.Millisecond
	longestBackoff = 30 * time.Second

	lookupTime     = 2 * time.Second // the longest wait for settings that a worker can do without
	settingsMaxAge = time.Second
	deniedMaxAge   = 10 * time.Minute // servers log each refusal
)

// retryOrPark gives back a message whose handler has failed. A delay of 0 is the default backoff.
func (s *Subscription) retryOrPark(ctx context.Context, m *Message, delay time.Duration, reason string) {
	var g *groupconfig.Group
	if s.cfg.MaxRetries == 0 || delay == 0 {
		g = s.groupSettings(ctx)
	}
	if s.isLastRetry(m, g) {
		_ = s.Nack(ctx, ActionPark, reason, m) // the server would park it without the reason
		return
	}
	if delay == 0 {
		delay = backoffOf(m.Retries)
		if g != nil && durationOf(g.MessageTimeout) != Never { // it may be shorter than Config.MessageTimeout
			delay = min(delay, m.received+durationOf(g.MessageTimeout)*9/10-time.Since(s.epoch))
		}
	}
	_ = s.RetryAfter(ctx, min(max(delay, 0), s.cfg.MessageTimeout-1), reason, m)
}

// backoffOf returns the default delay of a message after so many retries. It is varied by up to a half, so that messages that
// have failed together do not come back together.
func backoffOf(retries int) time.Duration {
	d := min(firstBackoff<<min(max(retries, 0), 16), longestBackoff)
	return d/2 + rand.N(d)
}

// isLastRetry reports whether the server parks a message when it is given back. g is nil if the settings are not known.
func (s *Subscription) isLastRetry(m *Message, g *groupconfig.Group) bool {
	if s.cfg.MaxRetries > 0 {
		return m.Retries >= s.cfg.MaxRetries
	}
	return g != nil && m.Retries >= g.MaxRetries
}

// settingsCache has the settings of the group, as they were last read.
type settingsCache struct {
	last  atomic.Pointer[groupconfig.Group] // nil if they are not known
	given *groupconfig.Group                // by CreateAndJoin, for a user who may not read them; otherwise nil

	wanted chan struct{} // gets one value, once there are enough messages for the size of the window to matter

	lock    chan struct{} // holds a value while they are read, and guards what follows
	expires time.Time
	rejoins int64 // of the subscription, when they were read
}

// groupSettings returns the settings of the group, or nil if they cannot be read. It reads them again after a second, and
// after the subscription has joined again, as it does after an Update.
func (s *Subscription) groupSettings(ctx context.Context) *groupconfig.Group {
	ctx, cancel := lookupContext(ctx)
	defer cancel()
	c := &s.settings
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil
	}
	if rejoins := s.Stats().Rejoins; rejoins != c.rejoins || !time.Now().Before(c.expires) {
		g, err := groupconfig.Current(ctx, s.client, s.stream, s.group, s.opts...)
		if c.rejoins, c.expires = rejoins, time.Now().Add(settingsMaxAge); errors.Is(err, eventstore.ErrAccessDenied) {
			g, c.expires = c.given, time.Now().Add(deniedMaxAge)
		}
		c.last.Store(g)
	}
	return c.last.Load()
}

// lookupContext returns the context of a request that the program has not asked for, and that a worker can do without.
func lookupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(bookkeeping.Mark(ctx), lookupTime)
}
