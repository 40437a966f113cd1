package persistent

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/base/wake"
)

const (
	lookupTimeout  = 2 * time.Second // the longest wait for settings that a worker can do without
	settingsMaxAge = time.Second
	deniedMaxAge   = 10 * time.Minute // long, because servers log each denied request
)

// settingsCache holds the server's settings of the group, as they were last read.
type settingsCache struct {
	last  atomic.Pointer[groupconfig.Group] // nil if the settings are not known
	given *groupconfig.Group                // from CreateAndJoin, for a user who may not read them; otherwise nil

	// rejoins is the subscription's Stats.Rejoins when the settings were read. An Update drops all workers, so the
	// settings may be outdated after a rejoin.
	rejoins      atomic.Int64
	isUnreadable atomic.Bool // the last attempt to read the settings has left them unknown

	// wanted tells Run to read the settings. One value stands for any number of requests.
	wanted chan struct{}

	lock    chan struct{} // holds a value while the settings are read, and guards expires
	expires time.Time
}

// readAt returns the settings if they were read when Stats.Rejoins had this value, and otherwise nil.
func (c *settingsCache) readAt(rejoins int64) *groupconfig.Group {
	if c.rejoins.Load() != rejoins {
		return nil
	}
	return c.last.Load()
}

// fetchSettings returns the settings of the group, or nil if they are not known. It asks the server again after a
// second, and after a rejoin. If that fails, the earlier settings hold until the next rejoin, because an Update drops
// all workers. The caller must not hold mu.
func (s *Subscription) fetchSettings(ctx context.Context) *groupconfig.Group {
	ctx, release := s.untilClosed(ctx)
	defer release()
	lookup, cancel := lookupContext(ctx)
	defer cancel()

	cache := &s.settings
	select {
	case cache.lock <- struct{}{}:
		defer func() { <-cache.lock }()
	case <-lookup.Done():
		return cache.readAt(s.Stats().Rejoins)
	}

	rejoins := s.Stats().Rejoins
	known := cache.readAt(rejoins)
	if rejoins == cache.rejoins.Load() && time.Now().Before(cache.expires) {
		return known
	}

	settings, err := groupconfig.Current(lookup, s.client, s.stream, s.group, s.opts...)
	maxAge := settingsMaxAge
	switch {
	case errors.Is(err, eventstore.ErrAccessDenied):
		settings = cmp.Or(known, cache.given)
		maxAge = deniedMaxAge
	case err != nil && ctx.Err() != nil: // the caller has stopped, which does not make the settings unreadable
		return known
	case err != nil:
		settings = known
	}

	cache.expires = time.Now().Add(maxAge)
	cache.last.Store(settings)
	cache.rejoins.Store(rejoins)
	cache.isUnreadable.Store(settings == nil)
	return settings
}

// fetchSettingsIfUnknown reads the settings unless the current ones are known. The caller must not hold mu.
func (s *Subscription) fetchSettingsIfUnknown(ctx context.Context) {
	s.mu.Lock()
	isKnown := s.settings.readAt(s.stats.Rejoins) != nil
	s.mu.Unlock()

	if !isKnown {
		s.fetchSettings(ctx)
	}
}

// signalSettingsWanted tells Run to read the settings, if they matter for the size of the window. The caller holds mu.
func (s *Subscription) signalSettingsWanted() {
	if s.sizing.needsSettings() {
		wake.Up(s.settings.wanted)
	}
}

// messageTimeout returns the group's MessageTimeout if it is known, and otherwise Config.MessageTimeout.
func (s *Subscription) messageTimeout() time.Duration {
	settings := s.settings.last.Load()
	if settings != nil && settings.MessageTimeout > 0 {
		return time.Duration(settings.MessageTimeout) * time.Millisecond
	}
	return s.cfg.MessageTimeout
}

// lookupContext returns the context for a request that the program has not asked for, and that a worker can do without.
func lookupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(bookkeeping.Mark(ctx), lookupTimeout)
}
