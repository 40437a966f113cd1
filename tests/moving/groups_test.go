//go:build unix

package moving_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

type group struct{ stream, name string }

func (g group) String() string { return fmt.Sprintf("the group %q of %q", g.name, g.stream) }

func (g group) parked() string { return admin.ParkedStream(g.stream, g.name) }

func (g group) join(ctx context.Context, n *node, window int) (*persistent.Subscription, error) {
	return persistent.Join(ctx, n.clientFor(g.stream), persistent.Config{Stream: g.stream, Group: g.name, Window: window})
}

func withGroupsOnAll(p *plan) bool { return p.to == overGRPC }

var groupSteps = []step{
	{"a group on a stream", 1, nil, groupOn("", false)},
	{"a group on a name with ::", 0, nil, groupOn("a::b-jobs", false)},
	{"a group on a non-ASCII name", 0, nil, groupOn("köln-jobs", false)},
	{"a group on links", 0, nil, groupOn("index-1", false)},
	{"a group on links with RawLinks", 0, nil, groupOn("index-1", true)},
	{"a group on $ce-", 1, withProjections, groupOn("$ce-account", false)},
	{"a group on $ce- with RawLinks", 0, withProjections, groupOn("$ce-account", true)},
	{"a group on the $ce- of links", 0, func(p *plan) bool { return p.projections && p.ordered }, groupOn("$ce-index", false)},
	{"a group on $et-", 0, withProjections, groupOn("$et-paid", false)},
	{"a group on $all", 1, withGroupsOnAll, groupOn(eventstore.AllStreams, false)},
	{"a group on $all with RawLinks", 0, withGroupsOnAll, groupOn(eventstore.AllStreams, true)},
	{"a group on $all with a filter", 0, withGroupsOnAll, (*world).addFilteredGroup},
	{"a group with odd settings", 0, nil, (*world).addOddGroup},
	{"a group that began at the end", 0, func(p *plan) bool { return !p.scavenges }, (*world).addLateGroups},
	{"replayed messages", 2, nil, (*world).replay},
	{"a deleted group", 1, nil, (*world).deleteGroup},
	{"a group that is created again", 1, nil, (*world).recreateGroup},
}

// settings returns settings with which a group stores a checkpoint only when a consumer has replied.
func (w *world) settings() persistent.Settings {
	s := persistent.DefaultSettings()
	s.CheckpointAfter, s.CheckpointMin, s.CheckpointMax = persistent.Never, 1, 1+w.random.IntN(3)
	s.MaxRetries, s.MessageTimeout = 100+w.random.IntN(100), time.Duration(100+w.random.IntN(100))*time.Second
	s.Buffer, s.ReadBatch, s.LiveBuffer = 400+w.random.IntN(200), 20+w.random.IntN(80), 400+w.random.IntN(200)
	s.MaxSubscribers, s.ExtraStatistics = pick(w.random, 0, 9), w.random.IntN(2) == 0
	s.Strategy = pick(w.random, persistent.StrategyRoundRobin, persistent.StrategyDispatchToSingle, persistent.StrategyPinned)
	return s
}

func (w *world) newGroup(stream string) group {
	if stream == eventstore.AllStreams { // over gRPC, servers cannot report an error about a non-ASCII name
		return group{stream, fmt.Sprintf(pick(w.random, "workers%d", "x::y%d"), w.next())}
	}
	return group{stream, fmt.Sprintf(pick(w.random, "workers%d", "x::y%d", "prüfer%d"), w.next())}
}

// feed writes an event that a group on a stream gets, with any of the filters.
func (w *world) feed(ctx context.Context, stream string) error {
	switch {
	case strings.Contains(stream, "index"):
		return errors.Join(w.add(ctx, "order-0"), w.append(ctx, "index-1", linkTo("order-0", 0)))
	case !ofPrograms(stream):
		stream = "account-0"
	}
	events := w.events(2)
	events[0].Type, events[1].Type = "paid", "paid"
	return w.append(ctx, stream, events...)
}

// create creates a group, and lets a consumer park its first message and handle some others.
func (w *world) create(ctx context.Context, g group, s persistent.Settings) error {
	err := w.feed(ctx, g.stream)
	deleted := errors.Is(err, eventstore.ErrStreamDeleted)
	if err == nil || deleted {
		err = persistent.Create(ctx, w.clientFor(g.stream), g.stream, g.name, s)
	}
	if err != nil || deleted {
		return err
	}
	return w.consume(ctx, w.fork(), g, !w.moving)
}

func (w *world) addGroup(ctx context.Context, g group, rawLinks bool) error {
	s := w.settings()
	s.RawLinks = rawLinks
	err := w.create(ctx, g, s)
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.groups = append(w.groups, g)
	}
	return err
}

// groupOn returns a step that creates a group on a stream. "" stands for the stream of the step.
func groupOn(fixed string, rawLinks bool) func(*world, context.Context, string) error {
	return func(w *world, ctx context.Context, stream string) error {
		if fixed != "" {
			stream = fixed
		}
		return w.addGroup(ctx, w.newGroup(stream), rawLinks)
	}
}

var filters = []eventstore.Filter{
	eventstore.StreamPrefix("account-", "order-"), eventstore.EventTypePrefix("pa"), eventstore.StreamRegexp("^acc.*t-"),
	eventstore.EventTypeRegexp("^(paid|noted)$"), eventstore.ExcludeSystemEvents(),
}

// filtered is the group with a filter.
var filtered = group{eventstore.AllStreams, "filtered"}

// addFilteredGroup creates that group, or replaces it by one with the next filter. A filter moves the checkpoint without a
// consumer, so that the servers would differ by chance. Therefore the group stores none after its first messages.
func (w *world) addFilteredGroup(ctx context.Context, _ string) error {
	if err := persistent.Delete(ctx, w.grpc, filtered.stream, filtered.name); err != nil && !errors.Is(err, persistent.ErrGroupNotFound) {
		return err
	}
	s := w.settings()
	w.filter++
	s.Where, s.CheckpointMax = filters[(int(w.plan.seed)+w.filter)%len(filters)], pick(w.random, 1, 1_000_000)
	if err := w.create(ctx, filtered, s); err != nil {
		return err
	}
	s.Where, s.CheckpointMax, s.RawLinks = eventstore.Filter{}, 1_000_000, true
	return errors.Join(persistent.Update(ctx, w.grpc, filtered.stream, filtered.name, s), w.feed(ctx, filtered.stream))
}

// put creates a group over HTTP, which takes settings that package persistent refuses or replaces.
func (w *world) put(ctx context.Context, g group, settings string) error {
	const usual = `"resolveLinktos":true,"messageTimeoutMilliseconds":100000,"liveBufferSize":500,"bufferSize":500,"readBatchSize":20,` +
		`"namedConsumerStrategy":"RoundRobin",`
	_, err := w.request(ctx, http.MethodPut, "/subscriptions/"+url.PathEscape(g.stream)+"/"+url.PathEscape(g.name), []byte("{"+usual+settings+"}"))
	return err
}

func (w *world) addOddGroup(ctx context.Context, _ string) error {
	return errors.Join(w.feed(ctx, "order-0"), w.put(ctx, w.newGroup("order-0"), pick(w.random,
		`"startFrom":1,"minCheckPointCount":0,"maxCheckPointCount":1000,"checkPointAfterMilliseconds":2000000,"maxRetryCount":0`,
		`"startFrom":0,"minCheckPointCount":5,"maxCheckPointCount":0,"checkPointAfterMilliseconds":0,"maxRetryCount":-1`)))
}

// A group with the name late is stored with the end as its start. A restart moves it to the new end, but its copy must
// continue at the time of its creation. Its twin is stored with the number of that time, and so shows what to expect.
const late, twin = "late", "twin"

func (w *world) addLateGroups(ctx context.Context, _ string) error {
	written, err := w.tcp.Append(ctx, "account-0", eventstore.Any, w.events(1))
	streams := []string{"account-0"}
	if w.plan.projections && err == nil {
		streams, err = append(streams, "$ce-account"), w.awaitLink(ctx, "$ce-account", "account-0", int64(written.Last))
	}
	s := w.settings()
	s.From = eventstore.End
	for _, stream := range streams {
		err = errors.Join(err, persistent.Create(ctx, w.tcp, stream, twin, s), w.put(ctx, group{stream, late},
			`"startFrom":-1,"minCheckPointCount":10,"maxCheckPointCount":1000,"checkPointAfterMilliseconds":2000,"maxRetryCount":10`))
	}
	return errors.Join(err, w.add(ctx, "account-0"))
}

// consume handles some messages of a group. With waitsForFirst, it waits for the first one and parks it.
func (w *world) consume(ctx context.Context, random *rand.Rand, g group, waitsForFirst bool) error {
	ctx, cancel := context.WithTimeout(ctx, hangTimeout)
	defer cancel()
	sub, err := g.join(ctx, w.node, 10)
	if errors.Is(err, eventstore.ErrStreamDeleted) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() //nolint:contextcheck // Close takes none
	count := 1 + random.IntN(6)
	if !ofPrograms(g.stream) {
		count *= 1 + random.IntN(20)
	}
	for i := range count {
		wait := 10 * time.Millisecond
		if i == 0 && waitsForFirst {
			wait = hangTimeout
		}
		limited, cancel := context.WithTimeout(ctx, wait)
		m, err := sub.Recv(limited)
		cancel()
		switch {
		case errors.Is(err, context.DeadlineExceeded) && wait < hangTimeout, errors.Is(err, eventstore.ErrStreamDeleted):
			return nil
		case err != nil:
		case (wait == hangTimeout || random.IntN(8) == 0) && (m.Event == nil || !strings.Contains(m.Event.Stream+string(m.Event.Data), cutRest)):
			err = m.Nack(ctx, persistent.ActionPark, fmt.Sprint("reason ", i))
		default:
			err = m.Ack(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pickGroup returns one of the groups, and takes it out of the list if asked to.
func (w *world) pickGroup(random *rand.Rand, take bool) (g group, found bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.groups) == 0 {
		return g, false
	}
	i := random.IntN(len(w.groups))
	if g = w.groups[i]; take {
		w.groups = slices.Delete(w.groups, i, i+1)
	}
	return g, true
}

func (w *world) consumeAny(ctx context.Context, random *rand.Rand) error {
	w.replaying.RLock()
	defer w.replaying.RUnlock()
	if g, found := w.pickGroup(random, false); found {
		return w.consume(ctx, random, g, false)
	}
	return nil
}

// replay replays the parked messages of a group. A copy refuses it while it has unfinished messages, so an update drops
// those, and the group gets no more consumers.
//
// A running command must not see the group between the replay and the update, so the relays hold its requests back. It
// asks for the unfinished messages only after it has read that the group was replayed, and no group is replayed twice.
// So no such request is already on its way.
func (w *world) replay(ctx context.Context, _ string) error {
	w.replaying.Lock()
	defer w.replaying.Unlock()
	g, found := w.pickGroup(w.random, true)
	if !found {
		return nil
	}
	s := w.settings()
	s.From = eventstore.End
	return errors.Join(w.admin.ReplayParked(ctx, g.stream, g.name), w.consume(ctx, w.fork(), g, false),
		w.dropUnfinished(ctx, g), persistent.Update(ctx, w.clientFor(g.stream), g.stream, g.name, s))
}

// dropUnfinished updates a group to the settings that it has, as another client would. persistent.Update refuses an
// update that is certain to lose replayed messages.
func (w *world) dropUnfinished(ctx context.Context, g group) error {
	c := w.clientFor(g.stream)
	stored, err := groupconfig.Find(ctx, c, g.stream, g.name)
	if stored == nil {
		return cmp.Or(err, persistent.ErrGroupNotFound)
	}

	update := groupconfig.Change(messages.UpdatePersistentSubscription, &stored.Settings, stored.From, eventstore.Filter{})
	return groupconfig.Send(ctx, c, update, persistent.ErrGroupNotFound)
}

func (w *world) deleteGroup(ctx context.Context, stream string) error {
	if !w.moving { // the history keeps one group of each kind
		g := w.newGroup(stream)
		return errors.Join(w.create(ctx, g, w.settings()), persistent.Delete(ctx, w.tcp, g.stream, g.name))
	}
	if g, found := w.pickGroup(w.random, true); found {
		return persistent.Delete(ctx, w.clientFor(g.stream), g.stream, g.name)
	}
	return nil
}

func (w *world) recreateGroup(ctx context.Context, _ string) error {
	g, found := w.pickGroup(w.random, true)
	if !found {
		return nil
	}
	if err := persistent.Delete(ctx, w.clientFor(g.stream), g.stream, g.name); err != nil {
		return err
	}
	return w.addGroup(ctx, g, w.random.IntN(2) == 0)
}

// changeGroups changes groups that an earlier run has copied.
func (w *world) changeGroups(ctx context.Context) error {
	var err error
	for _, f := range []func(context.Context, string) error{w.deleteGroup, w.recreateGroup, w.recreateGroup, w.replay, w.replay} {
		if failed := f(ctx, ""); !errors.Is(failed, persistent.ErrGroupNotFound) {
			err = errors.Join(err, failed)
		}
	}
	if withGroupsOnAll(w.plan) {
		err = errors.Join(err, w.addFilteredGroup(ctx, ""))
	}
	return err
}

// TestMove keeps the command from seeing unfinished replayed messages. This test shows them.
func TestACopyRefusesAGroupUntilItsReplayedMessagesAreFinished(t *testing.T) {
	t.Parallel()
	ctx, config := t.Context(), nodeConfig{Dialect: "23.10"}
	source, target := startNode(t, config), startNode(t, config)
	g := group{"order-0", "workers"}
	_, err := source.tcp.AppendOne(ctx, g.stream, eventstore.Any, newEvent())
	require.NoError(t, err)
	require.NoError(t, persistent.Create(ctx, source.tcp, g.stream, g.name, persistent.DefaultSettings()))
	sub, err := g.join(ctx, source, 10)
	require.NoError(t, err)
	defer func() { _ = sub.Close() }()

	awaitEvent := func(stream string) {
		require.NoError(t, eventually(func() error {
			_, err := source.tcp.LastEvent(ctx, stream)
			return err
		}))
	}
	m, err := sub.Recv(ctx)
	require.NoError(t, err)
	require.NoError(t, m.Nack(ctx, persistent.ActionPark, "no stock"))
	awaitEvent(g.parked())
	require.NoError(t, source.admin.ReplayParked(ctx, g.stream, g.name))
	awaitEvent("$$" + g.parked())
	m, err = sub.Recv(ctx)
	require.NoError(t, err)

	args := []string{"copy", "--all", "--connect", source.direct(overGRPC), "--to", target.direct(overGRPC)}
	err = command(t).start(t, args...).wait()
	require.ErrorIs(t, err, errExit)
	require.ErrorContains(t, err, "let a worker finish them on the source, and rerun the command")

	require.NoError(t, m.Ack(ctx))
	require.Eventually(t, func() bool {
		current, err := groupconfig.Current(ctx, source.grpc, g.stream, g.name)
		return err == nil && current.Unfinished == 0
	}, hangTimeout, time.Millisecond)
	require.NoError(t, command(t).start(t, args...).wait())
}
