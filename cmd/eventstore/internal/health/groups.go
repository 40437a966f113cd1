package health

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

var errUnreadable = errors.New("the reads failed, were denied, reached their limit, or found that the events are deleted")

func (k *check) checkGroups(ctx context.Context, a *admin.Admin) {
	if k.Client != nil {
		a = a.WithClient(k.Client, k.CallOptions...)
	}

	groups, err := a.Groups(ctx)
	if err != nil {
		k.markUnchecked("Groups", err)
		return
	}
	each(groups, func(g *admin.Group) { k.add(k.checkGroup(ctx, a, g)) })
}

func (k *check) checkGroup(ctx context.Context, a *admin.Admin, g *admin.Group) Item {
	s := groupSample(g)
	if hasConsumers(g) && s.mayHaveBacklog() {
		k.withSlot(func() { s.progressed = k.checkpointTime(ctx, g) })
	}

	p := keepsUp
	if hasConsumers(g) {
		p = k.watch(ctx, &s, func() bool {
			now, err := reloadGroup(ctx, a, g)
			if err != nil {
				k.addUnknown("The progress", &s.Item, err)
				return false
			}
			g = &now
			s = groupSample(&now)
			return true
		})
	}

	item := s.Item
	if item.Parked == nil {
		k.addUnknown("The number of parked messages", &item, errUnreadable)
	}
	if *item.Lag > 0 && item.OldestWaiting.IsZero() {
		k.addUnknown("The age of the waiting events", &item, errUnreadable)
	}

	classifyGroup(&item, g, p)
	return item
}

// hasConsumers reports whether any consumer is using the group. HTTP consumers have no connection, so messages in
// flight count too.
func hasConsumers(g *admin.Group) bool { return g.Connections > 0 || g.InFlight > 0 }

func classifyGroup(item *Item, g *admin.Group, p pace) {
	item.setPace(p, "Consumers are connected but are not completing any messages; look for a handler that hangs or keeps failing.")
	switch parked := item.Parked != nil && *item.Parked > 0; {
	case !hasConsumers(g) && item.mayHaveBacklog():
		item.set(NoConsumers, true, "No worker is connected; start one, check that it can log in, or restart any whose handler hangs. "+
			"If you delete the group instead, a new one can deliver each event again.")
	case item.Problem:
	case parked:
		item.set(Parked, true, "Messages are parked; read why, fix the cause, and then replay or discard them.")
	case !hasConsumers(g):
		item.set(NoConsumers, false, "No worker is connected, but no events are waiting yet.")
	case item.Parked == nil && item.Verdict == OK:
		item.set(Unknown, false, "It is keeping up, but its parked messages could not be counted; run the check as an administrator.")
	}

	if item.Filter != "" {
		if item.Verdict == OK {
			item.Verdict = Filtered
		}
		item.Detail = strings.TrimSpace(fmt.Sprintf("%s It has a filter (%s): %s.", item.Detail, item.Filter, groupconfig.FilterRisk))
	}
}

// groupSample extracts a group's lag and progress counters from the statistics that the server reports.
func groupSample(g *admin.Group) sample {
	lag, consumers := g.Lag(), g.Connections
	s := sample{counters: map[string]int64{}, Item: Item{
		Kind: Group, Name: g.Name, Stream: g.Stream, Filter: g.Filter, Consumers: &consumers,
		Lag: &lag, LagIsLowerBound: g.LagIsLowerBound(), OldestWaiting: g.OldestWaiting,
	}}

	if n, ok := g.Parked(); ok {
		s.Parked = &n
	}
	if most, ok := g.LagAtMost(); !s.LagIsLowerBound {
		s.counters["lag"] = -lag
	} else if ok {
		s.LagAtMost = &most
	}

	s.deliveries = g.Processed
	s.perCheckpoint = math.MaxInt64
	// Count a moving checkpoint as progress only without a filter. The server moves it past filtered-out events itself.
	if c := &g.Settings; g.Filter == "" {
		s.counters["checkpoint"] = counterOf(g.Checkpoint)
		switch {
		case c.CheckpointAfter > 0 && c.CheckpointAfter < watchTime:
			s.perCheckpoint = int64(c.MinCheckpoint)
		case c.MaxCheckpoint > 0:
			s.perCheckpoint = int64(c.MaxCheckpoint)
		}
	}

	if strings.Contains(g.Status, "Live") && g.Stream != eventstore.AllStreams && !s.LagIsLowerBound {
		s.counters["finished"] = g.LastKnown - lag
		s.perCheckpoint = 0
	}
	return s
}

// checkpointTime returns when a group last stored its checkpoint, as evidence of progress, or zero if unknown. With a
// filter it is always zero, because the server itself moves the checkpoint past filtered-out events.
func (k *check) checkpointTime(ctx context.Context, g *admin.Group) time.Time {
	if k.Client == nil || g.Filter != "" {
		return time.Time{}
	}

	e, err := k.Client.ReadEvent(ctx, groupconfig.CheckpointStream(g.Stream, g.Name), eventstore.End, k.readOptions()...)
	if err != nil {
		return time.Time{} // not fatal: the caller has other ways to detect progress
	}
	return e.Original().Created
}

func reloadGroup(ctx context.Context, a *admin.Admin, g *admin.Group) (admin.Group, error) {
	now, err := a.Group(ctx, g.Stream, g.Name)
	// Real servers cannot look up some groups by name, although they list them, so fall back to the list.
	if errors.Is(err, admin.ErrNotFound) {
		all, _ := a.Groups(ctx)
		if i := slices.IndexFunc(all, func(o admin.Group) bool { return o.Stream == g.Stream && o.Name == g.Name }); i >= 0 {
			return all[i], nil
		}
	}
	return now, err
}
