package persistent

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// This file has the two filters: Config.Where, which a worker applies, and Settings.Where, which the server applies.

// checkWhere refuses a Config.Where that a worker cannot apply.
func checkWhere(where eventstore.Filter) error {
	if where.IsZero() {
		return nil
	}
	m, err := where.Message()
	if name := index.Of(m); name != "" && index.IsUserDefined(name) {
		return argument("only the server can evaluate the index %q, so it cannot be used in Config.Where: use a prefix or a Category", name)
	}
	if err == nil {
		if err = where.CheckMatch(); err != nil {
			return fmt.Errorf("the client evaluates Config.Where itself: %w", err)
		}
	}
	return err
}

// picks reports whether Config.Where picks a message.
func (s *Subscription) picks(ctx context.Context, e *eventstore.ResolvedEvent) bool {
	switch {
	case s.cfg.Where.IsZero():
		return true
	case !e.All || e.Link == nil || e.Event == nil || e.Link.Stream != groupconfig.Prefix+s.id+groupconfig.ParkedSuffix:
		return filters.Matches(&s.cfg.Where, e)
	case s.cfg.Where.Match(e.Event): // a replayed message is a link to the parked event
		return true
	}
	// A group that resolves links parks the target of a link, and the filter may have picked the link itself.
	g := s.groupSettings(ctx)
	return g == nil || g.ResolveLinks
}

// ackLeftOut acknowledges the messages that Config.Where has not picked. The caller holds mu.
func (s *Subscription) ackLeftOut(ids []uuid.UUID) {
	if len(ids) == 0 || s.exchange == nil {
		return
	}
	s.stats.Filtered += int64(len(ids))
	s.noteProgress()
	if s.acks = append(s.acks, ids...); len(s.acks) >= s.cfg.AckEvery {
		_ = s.sendAcks() // Recv returns an error of the connection too
	} else {
		s.startAckTimer()
	}
}

func (t target) warnOfFilter(ctx context.Context) {
	t.logger().WarnContext(ctx, "a group with a server-side filter can lose events", slog.String("why", groupconfig.FilterRisk))
}

// warnIfFiltered logs a warning if the server filters the group. Only a user who may read the stored settings learns that.
func (t target) warnIfFiltered(ctx context.Context) {
	short, cancel := lookupContext(ctx)
	defer cancel()
	if g, _ := groupconfig.Find(short, t.client, t.stream, t.group, t.opts...); g != nil && g.Filter != nil {
		t.warnOfFilter(ctx)
	}
}

// needsRawLinks reports whether an update must not switch on the resolving of links, because the group may have a filter.
func (t target) needsRawLinks(ctx context.Context) (bool, error) {
	g, err := groupconfig.Find(ctx, t.client, t.stream, t.group, t.opts...)
	filtered := g != nil && g.Filter != nil
	if transport.IsDeniedByNode(err) {
		g, err = groupconfig.Current(ctx, t.client, t.stream, t.group, t.opts...)
		if filtered = g != nil && !g.ResolveLinks; filtered {
			t.logger().WarnContext(ctx, "a group keeps RawLinks", slog.String("why",
				"a server-side filter requires it, and the user has no permission to check whether the group has one; update it as an administrator"))
		}
	}
	if err != nil && !transport.IsDeniedByNode(err) {
		return false, fmt.Errorf("read the group's filter: %w", err)
	}
	return filtered, nil
}
