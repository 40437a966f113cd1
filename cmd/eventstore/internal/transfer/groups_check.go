package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
	"github.com/goeventstore/eventstore/persistent"
)

const pinnedByCorrelation = string(persistent.StrategyPinnedByCorrelation)

// tolerate keeps an error that affects only this group from stopping the run: it marks the group as failed and returns
// nil. Any other error is returned unchanged.
func (g *group) tolerate(err error) error {
	if errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted) || errors.As(err, new(*eventstore.ServerError)) {
		g.fail(err)
		return nil
	}
	return err
}

// checkGroups marks the groups that cannot be copied to the target as failed. It writes nothing.
func (t *serverSink) checkGroups(ctx context.Context, p *plan) error {
	if !p.copiesGroups {
		return nil
	}

	uninspected := func(g *group) bool { return g.err == nil && !t.copyOf(g.Stream, g.Name).inspected }
	if t.copies == nil || slices.ContainsFunc(p.groups, uninspected) {
		if err := t.inspectGroups(ctx, p, false); err != nil {
			return err
		}
	}

	for _, g := range p.groups {
		if g.err == nil {
			g.fail(t.checkGroup(ctx, p, g))
		}
	}
	return ctx.Err()
}

// copyOf returns the target's state for the named group. It adds an empty entry on first use.
func (t *serverSink) copyOf(stream, name string) *groupCopy {
	key := groupKey(stream, name)
	if t.copies[key] == nil {
		t.copies[key] = &groupCopy{stream: stream, name: name, parked: newParked()}
	}
	return t.copies[key]
}

// inspectGroups finds out what the target server already has for each consumer group on the copied streams. This
// includes groups that only the target has. It skips groups that it has inspected before, unless again is set.
func (t *serverSink) inspectGroups(ctx context.Context, p *plan, again bool) error {
	if t.copies == nil {
		t.copies = make(map[string]*groupCopy)
		if from, isServer := p.From.(*serverSource); isServer {
			e, err := firstAfter(ctx, from.Server, eventstore.AllStreams, eventstore.Start)
			if err != nil {
				return err
			}
			if e != nil {
				t.source = e.Event.ID
			}
		}
	}

	limited, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
	defer cancel()
	stored, err := groupconfig.Read(limited, t.Client, t.CallOptions())
	if errors.Is(err, eventstore.ErrAccessDenied) {
		for _, g := range p.groups {
			g.fail(fmt.Errorf("read the target's groups: %w; connect to the target as an admin, or skip the groups", eventstore.ErrAccessDenied))
		}
		return nil
	} else if err != nil {
		return err
	}

	for _, c := range t.copies {
		c.inspected = c.inspected && !again
		if !c.inspected {
			c.group = nil
		}
	}
	for i, g := range stored {
		if p.Select.HasGroupsOf(g.Stream) && !t.copyOf(g.Stream, g.Name).inspected {
			t.copyOf(g.Stream, g.Name).group = &stored[i]
		}
	}

	sources := make(map[*groupCopy]*group)
	for _, g := range p.groups {
		sources[t.copyOf(g.Stream, g.Name)] = g
	}
	pending := slices.DeleteFunc(slices.Collect(maps.Values(t.copies)), func(c *groupCopy) bool { return c.inspected })
	err = streamcopy.EachIndex(ctx, len(pending), func(ctx context.Context, i int) error {
		g := sources[pending[i]]
		if g == nil {
			// Only the target has this group. Use a dummy, so that a rejected read does not fail the copy.
			g = new(group)
		}
		return g.tolerate(t.inspectGroup(ctx, pending[i]))
	})

	for _, c := range t.leftovers(p) {
		if key := groupKey(c.stream, c.name); c.group != nil && t.removes(p, c) {
			p.NoteEach(noteGroupRemoved, key)
		} else if c.group != nil {
			p.NoteEach(noteGroupExtra, key)
		}
	}
	return err
}

// leftovers returns the consumer groups that we know of on the target server, but that the source does not have.
func (t *serverSink) leftovers(p *plan) (list []*groupCopy) {
	others := maps.Clone(t.copies)
	for _, g := range p.groups {
		delete(others, g.key())
	}

	for _, key := range slices.Sorted(maps.Keys(others)) {
		list = append(list, others[key])
	}
	return list
}

// removes reports whether to delete a group, or its leftover streams, from the target now that the source no longer has
// it. To be safe, we delete only a group that we copied from this same source, and that no consumer has used since.
func (t *serverSink) removes(p *plan, c *groupCopy) bool {
	fromSameSource := c.inspected && c.recorded && t.source != uuid.Nil && c.record.Source == t.source
	if p.InUse || !fromSameSource || c.used(nil) {
		return false
	}
	if c.group == nil {
		return true
	}

	canDelete := c.stream != eventstore.AllStreams || private.Session(t.Client).Protocol().GroupsOnAll
	return c.createdByCopy() && !c.group.Busy && canDelete
}

// checkGroup returns the reason why a group cannot be copied to the target, or nil.
func (t *serverSink) checkGroup(ctx context.Context, p *plan, g *group) error {
	if s := p.ByName[g.Stream]; s != nil && s.Err != nil {
		return errors.New("its stream is not copied")
	}
	if g.Stream == eventstore.AllStreams && !private.Session(t.Client).Protocol().GroupsOnAll {
		return errors.New("creating a group on $all requires gRPC; connect to the target with kurrentdb://, or exclude $all")
	}

	c := t.copyOf(g.Stream, g.Name)
	what, err := t.decide(p, c, g)
	switch {
	case err != nil:
		return err
	case what == keep:
		p.NoteEach(noteGroupRuns, g.key())
		return nil
	case c.group != nil && !c.createdByCopy():
		p.NoteEach(noteGroupTaken, g.key())
	}

	for _, check := range []func(context.Context, *plan, *group) error{t.checkPermissions, t.checkSettings, t.checkFilter, t.checkProjection} {
		if err := check(ctx, p, g); err != nil {
			return err
		}
	}
	return nil
}

// checkOnce runs a check against the target and caches its result, so that many groups can share one request.
func (t *serverSink) checkOnce(ctx context.Context, key string, check func(context.Context) error) error {
	if _, cached := t.checkResults[key]; !cached {
		ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
		defer cancel()
		t.checkResults[key] = check(ctx)
	}
	return t.checkResults[key]
}

// checkPermissions returns an error unless the user may create the group on the target and write to its streams.
func (t *serverSink) checkPermissions(ctx context.Context, _ *plan, g *group) error {
	stream := "eventstore-copy"
	if g.Stream == eventstore.AllStreams {
		stream = g.Stream
	}
	// Deleting a group that does not exist tests the permission without changing anything.
	err := t.checkOnce(ctx, "manage "+stream, func(ctx context.Context) error {
		return groupconfig.Send(ctx, t.Client, groupconfig.Removal(stream, "eventstore-copy-"+uuid.NewString()), nil, t.CallOptions())
	})

	if err == nil && !t.IsAdmin {
		names := []string{groupStream(g.key(), groupconfig.CopiedSuffix)}
		if parked := groupStream(g.key(), groupconfig.ParkedSuffix); g.parked != nil {
			names = append(names, parked, streammeta.Prefix+parked)
		}
		for i := 0; err == nil && i < len(names); i++ {
			err = t.checkOnce(ctx, "write "+names[i], func(ctx context.Context) error { return t.Probe(ctx, names[i], streamcopy.Size{}) })
		}
	}

	switch {
	case errors.Is(err, eventstore.ErrAccessDenied):
		return fmt.Errorf("%w; connect to the target as an admin, or skip the groups", err)
	case err != nil && g.Stream == eventstore.AllStreams:
		return fmt.Errorf("the target does not support groups on $all: %w; use server 22.10 or later, or exclude $all", err)
	}
	return err
}

// checkSettings returns an error if the target would reject the group's settings. It duplicates the server's rules,
// because a server validates settings only in a request that also stores them.
func (t *serverSink) checkSettings(ctx context.Context, _ *plan, g *group) error {
	const remedy = "; update the group in the source"
	for _, n := range []int64{
		g.MessageTimeout, g.CheckpointAfter, int64(g.LiveBuffer), int64(g.Buffer), int64(g.MaxRetries), int64(g.ReadBatch),
		int64(g.CheckpointMin), int64(g.CheckpointMax), int64(g.MaxSubscribers),
	} {
		if n < math.MinInt32 || n > math.MaxInt32 {
			return fmt.Errorf("its settings must fit in 32 bits, got %d", n)
		}
	}

	switch persistent.Strategy(g.forTarget().Strategy) {
	case persistent.StrategyRoundRobin, persistent.StrategyDispatchToSingle, persistent.StrategyPinned, persistent.StrategyPinnedByCorrelation:
	default:
		return fmt.Errorf("unknown consumer strategy %q%s", g.Strategy, remedy)
	}

	switch {
	case g.Stream == "", g.Next < 0:
		return fmt.Errorf("it must have a stream name and a non-negative next event number, got %d", g.Next)
	case g.LiveBuffer < 0, g.ReadBatch < 0 && g.Stream == eventstore.AllStreams:
		return fmt.Errorf("its live buffer size and read batch size must not be negative, got %d and %d%s", g.LiveBuffer, g.ReadBatch, remedy)
	case g.ReadBatch < g.Buffer && g.Strategy != pinnedByCorrelation:
		return nil
	}

	// The remaining rules depend on the target's version.
	ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
	defer cancel()
	from206, err := private.Session(t.Client).KnowsFilters(ctx)
	switch {
	case err != nil:
		return err
	case from206 && g.ReadBatch >= g.Buffer:
		return fmt.Errorf("the target requires a read batch size less than the buffer size of %d, got %d%s", g.Buffer, g.ReadBatch, remedy)
	case !from206 && g.Strategy == pinnedByCorrelation:
		return fmt.Errorf("servers before 20.6 do not support the consumer strategy %s%s", g.Strategy, remedy)
	}
	return nil
}

// checkFilter returns an error if the target rejects the group's filter. It tests the filter by reading at the end of
// $all.
func (t *serverSink) checkFilter(ctx context.Context, _ *plan, g *group) error {
	if g.Where == nil {
		return nil
	}
	if g.Stream != eventstore.AllStreams {
		return errors.New("only a group on $all can have a filter")
	}

	return t.checkOnce(ctx, "filter "+g.Where.String(), func(ctx context.Context) error {
		end, err := endOf(ctx, t.Server, eventstore.AllStreams)
		if err == nil {
			_, err = t.Page(ctx, eventstore.AllStreams, end, 1, g.Where.Where())
		}
		if err != nil {
			return fmt.Errorf("the target does not accept its filter: %w", err)
		}
		return nil
	})
}

// checkProjection checks that the target server runs the projection that fills the group's stream, configured as on the
// source. A stopped projection is only a warning if the group can wait: it is at the start and has no parked messages.
// So is a projection whose state is unknown, except in a dry run for a group that cannot wait.
func (t *serverSink) checkProjection(ctx context.Context, p *plan, g *group) error {
	if scope.KindOf(g.Stream).Treatment != scope.Projected {
		return nil
	}
	if g.Stream == metadataLinks && g.hasProgress() {
		return fmt.Errorf("its position cannot be translated, because a copy has different metadata events; exclude %s", g.Stream)
	}

	definition := projectionOf(g.Stream)
	name := strings.TrimPrefix(definition, scope.ProjectionPrefix)
	if definition == streamcopy.ByCategory && p.CategoriesDiffer() {
		return fmt.Errorf("%s has a different rule on the target, so the group would receive different events; change the rule to %q, or exclude %s",
			name, p.Others.CategoryRule(), g.Stream)
	}

	hasParked := g.parked != nil && len(g.parked.messages) > 0
	canWait := !g.hasProgress() && !hasParked
	switch state := t.RunsProjection(ctx, p.Plan, definition); {
	case state == streamcopy.Running:
	case state == streamcopy.PerhapsRunning && p.DryRun && !canWait:
		// A real copy finds out whether the projection runs by watching it react to writes. A dry run writes nothing.
		return fmt.Errorf("the copy fails unless projection %s is running on the target, which the target does not report; "+
			"connect to it with kurrentdb://, or exclude %s", name, g.Stream)
	case state == streamcopy.PerhapsRunning:
		p.NoteEach("these groups depend on a projection, and the target does not report whether it is running; check that it is, "+
			"or connect to the target with kurrentdb://", g.key())
	case canWait:
		p.NoteEach("these groups will receive no events until the target's system projections are running", g.key())
	default:
		return fmt.Errorf("projection %s is not running on the target; enable it, or exclude %s", name, g.Stream)
	}
	return nil
}

// metadataLinks is the stream in which the server lists all metadata events. Unlike in other such lists, an entry
// points to the stream that the metadata describes, not to the event itself.
const metadataLinks = scope.TypePrefix + streammeta.EventType

// projectionOf returns the name of the stream that defines the projection behind a $ce- or $et- stream.
func projectionOf(stream string) string {
	if strings.HasPrefix(stream, scope.TypePrefix) {
		return streamcopy.ByEventType
	}
	return streamcopy.ByCategory
}

// askProjection asks the target's HTTP API whether the named projection is running.
func (p *plan) askProjection(ctx context.Context, name string) streamcopy.ProjectionState {
	if p.toHTTP == nil {
		return streamcopy.PerhapsRunning
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all, err := p.toHTTP.Projections(ctx)
	if errors.Is(err, admin.ErrNotFound) {
		return streamcopy.Stopped
	}

	for i := range all {
		if all[i].Name == name && all[i].Running() {
			return streamcopy.Running
		} else if all[i].Name == name {
			return streamcopy.Stopped
		}
	}
	return streamcopy.PerhapsRunning
}
