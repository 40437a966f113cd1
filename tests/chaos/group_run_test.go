package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// groupConsumer has the methods of a persistent subscription that these tests use. The consumers that are broken on
// purpose have them too.
type groupConsumer interface {
	Recv(ctx context.Context) (*persistent.Message, error)
	Ack(ctx context.Context, m ...*persistent.Message) error
	Nack(ctx context.Context, a persistent.Action, reason string, m ...*persistent.Message) error
	RetryAfter(ctx context.Context, d time.Duration, reason string, m ...*persistent.Message) error
	Close() error
}

// joiner joins a group with the client under test.
type joiner func(ctx context.Context, c *eventstore.Client, cfg persistent.Config) (groupConsumer, error)

func joinReal(ctx context.Context, c *eventstore.Client, cfg persistent.Config) (groupConsumer, error) {
	return persistent.Join(ctx, c, cfg)
}

// groupRun is a run of a plan, and everything that was recorded during the run.
type groupRun struct {
	*groupPlan
	t      *testing.T
	srv    *eventstoretest.Server
	wire   *wire
	join   joiner
	direct *eventstore.Client // without faults
	admin  *admin.Admin       // nil if the URL of the HTTP server is not known
	real   bool
	main   string              // the stream of the groups
	keys   map[uuid.UUID]int64 // the event numbers in the main stream by event id
	// The event numbers in the main stream by the target of the link, as number@stream.
	about   map[string]int64
	ids     []uuid.UUID                  // of the events in the main stream
	links   []string                     // the targets of the links
	by      []int                        // the correlation ids of the targets
	written []time.Duration              // when each event was written
	running sync.WaitGroup               // the workers
	lines   map[string]*faultnet.Network // the lines of the workers

	mu           sync.Mutex // guards the fields below
	responses    []sentResponse
	got          []receivedMessage
	parked       []parkedEntry
	replays      []replay
	checkpoints  []checkpointWrite
	periodStarts []periodStart
	lost         map[*consumer]bool // consumers that have reported a lost connection
	problems     []string
}

// sentResponse is an ack or a nack that a worker has given and the client has accepted.
type sentResponse struct {
	at       time.Duration
	m        *consumer
	id       uuid.UUID
	response response
	delay    time.Duration // the longest time until the client sends it
}

type replay struct {
	group string
	at    time.Duration
}

// receivedMessage is a message that a worker has received.
type receivedMessage struct {
	m       *consumer
	id      uuid.UUID
	retries int
}

// parkedEntry is an event in the parked stream of a group.
type parkedEntry struct {
	at     time.Duration
	group  string
	about  string // the target of the link, as number@stream
	number int64  // the event number in the main stream, set by check
	reason string
}

// checkpointWrite is a checkpoint that a group has written.
type checkpointWrite struct {
	at     time.Duration
	group  string
	number int64
}

// periodStart is the start of a period of a group: its creation, an update or a restart.
type periodStart struct {
	from, to   time.Duration
	group      string
	settings   persistent.Settings
	checkpoint int64 // -1 if there is none
	created    bool  // the group was created
}

func (r *groupRun) problem(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, fmt.Sprintf("%v ", r.wire.now())+fmt.Sprintf(format, args...))
}

func (r *groupRun) parkedStream(group string) string { return admin.ParkedStream(r.main, group) }

func (r *groupRun) checkpointStream(group string) string {
	return "$persistentsubscription-" + r.main + "::" + group + "-checkpoint"
}

// start starts the server and records its connections. The server is in memory unless the environment names a real
// one.
func (p *groupPlan) start(t *testing.T, network eventstoretest.Network, frameFilter frameFilter, join joiner, opts ...eventstoretest.Option) *groupRun {
	t.Helper()
	w := newWire(network, frameFilter)
	var srv *eventstoretest.Server
	if overgrpc.Embedded() {
		srv = runBridged(t, w, opts)
	} else {
		srv = eventstoretest.Run(t, append(opts, eventstoretest.OnNetwork(w))...)
	}
	direct, err := url.Parse(srv.DirectURL())
	require.NoError(t, err)
	w.recordServer(direct.Host)
	r := &groupRun{
		groupPlan: p, t: t, srv: srv, wire: w, join: join, real: !srv.Embedded(), main: "main-" + uuid.NewString()[:8],
		keys: make(map[uuid.UUID]int64), about: make(map[string]int64), lines: make(map[string]*faultnet.Network), lost: make(map[*consumer]bool),
	}
	if srv.HTTPURL() != "" {
		at, err := url.Parse(srv.HTTPURL())
		require.NoError(t, err)
		at.User = direct.User
		r.admin, err = admin.New(at.String(), eventstore.WithDialer(srv.Dial))
		require.NoError(t, err)
	}
	r.direct, err = eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial), eventstore.WithName("manager"))
	require.NoError(t, err)
	return r
}

// play carries out the plan and then lets the groups finish all messages.
func (r *groupRun) play() {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	defer func() { require.NoError(r.t, r.direct.Close()) }()
	if r.real { // a real server is shared with other tests
		defer r.deleteGroups()
	}
	for i, g := range r.groups {
		r.create(ctx, i, g.settings)
	}
	var logs sync.WaitGroup
	for _, g := range r.groups {
		logs.Go(func() {
			r.followStream(ctx, r.parkedStream(g.name), func(e eventstore.ResolvedEvent) { r.recordParked(g.name, e) })
		})
		logs.Go(func() {
			r.followStream(ctx, r.checkpointStream(g.name), func(e eventstore.ResolvedEvent) { r.recordCheckpoint(g.name, e) })
		})
	}
	defer logs.Wait()
	defer cancel()
	working, stop := context.WithDeadline(ctx, r.wire.begun.Add(r.duration))
	defer stop()
	for i, w := range r.workers {
		line := faultnet.New(r.srv, faultnet.Random(r.seed<<8|uint64(i), w.faults))
		r.lines[w.name] = line
		r.running.Go(func() { r.work(working, i, line) })
	}
	for _, d := range r.steps {
		// So that two steps never happen in the same instant, even if one took long.
		time.Sleep(max(time.Until(r.wire.begun.Add(d.at)), 10003*time.Microsecond))
		r.runStep(ctx, d)
	}
	r.running.Wait()
	var drainers sync.WaitGroup
	for i := range r.groups {
		drainers.Go(func() { r.drain(ctx, i) })
	}
	drainers.Wait()
}

// settings returns the current settings of a group.
func (r *groupRun) settings(group string) persistent.Settings {
	r.mu.Lock()
	defer r.mu.Unlock()
	var s persistent.Settings
	for _, n := range r.periodStarts {
		if n.group == group {
			s = n.settings
		}
	}
	return s
}

func (r *groupRun) create(ctx context.Context, i int, s persistent.Settings) {
	r.t.Helper()
	n := periodStart{from: r.wire.now(), group: r.groups[i].name, settings: s, checkpoint: -1, created: true}
	err := persistent.Create(ctx, r.direct, r.main, n.group, s)
	if refused := new(eventstore.ServerError); r.real && errors.As(err, &refused) && s.Strategy == persistent.StrategyPinnedByCorrelation {
		n.settings.Strategy = persistent.StrategyPinned // the server is too old for PinnedByCorrelation
		err = persistent.Create(ctx, r.direct, r.main, n.group, n.settings)
	}
	require.NoError(r.t, err)
	r.addPeriod(n)
}

// deleteGroups deletes all groups.
func (r *groupRun) deleteGroups() {
	for _, g := range r.groups {
		_ = persistent.Delete(r.t.Context(), r.direct, r.main, g.name) // the group may not exist
	}
}

func (r *groupRun) update(ctx context.Context, i int, s persistent.Settings) {
	r.t.Helper()
	n := periodStart{from: r.wire.now(), group: r.groups[i].name, settings: s, checkpoint: -1}
	e, err := r.direct.ReadEvent(ctx, r.checkpointStream(n.group), eventstore.End)
	if !errors.Is(err, eventstore.ErrStreamNotFound) {
		require.NoError(r.t, err)
		n.checkpoint, err = checkpointIn(e)
		require.NoError(r.t, err)
	}

	saves := r.savesOfGroups(ctx)
	err = persistent.Update(ctx, r.direct, r.main, n.group, s)
	if (r.real || r.bridged()) && err != nil && s.Strategy == persistent.StrategyPinnedByCorrelation { // gRPC cannot set it
		n.settings.Strategy = persistent.StrategyPinned
		err = persistent.Update(ctx, r.direct, r.main, n.group, n.settings)
	}
	require.NoError(r.t, err)

	// Update sends nothing if the settings are the same and the group may have replayed messages. The period goes on then.
	if r.savesOfGroups(ctx) > saves {
		r.addPeriod(n)
	} else {
		require.Equal(r.t, r.settings(n.group), n.settings, "the server has not saved an update")
	}
}

// savesOfGroups returns a number that grows when the server has created, updated or deleted a group.
func (r *groupRun) savesOfGroups(ctx context.Context) int64 {
	r.t.Helper()
	last, err := r.direct.ReadEvent(ctx, groupconfig.Stream, eventstore.End)
	require.NoError(r.t, err)
	return last.Event.Number
}

// checkpointIn returns the number in the checkpoint of a group. Newer servers put it in quotes.
func checkpointIn(e eventstore.ResolvedEvent) (int64, error) {
	return strconv.ParseInt(strings.Trim(string(e.Event.Data), `"`), 10, 64)
}

func (r *groupRun) addPeriod(n periodStart) {
	n.to = r.wire.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.periodStarts = append(r.periodStarts, n)
}

// runStep carries out a step of the plan.
func (r *groupRun) runStep(ctx context.Context, d managerStep) {
	r.t.Helper()
	group := r.groups[d.group].name
	switch d.kind {
	case appendEvents:
		r.write(ctx, d.count)
	case updateGroup:
		r.update(ctx, d.group, d.settings)
	case recreateGroup:
		require.NoError(r.t, persistent.Delete(ctx, r.direct, r.main, group))
		time.Sleep(d.pause)
		r.create(ctx, d.group, d.settings)
	case replayParked:
		if r.admin != nil && !r.real {
			require.NoError(r.t, r.admin.ReplayParked(ctx, r.main, group))
			r.mu.Lock()
			r.replays = append(r.replays, replay{group, r.wire.now()})
			r.mu.Unlock()
		}
	case cutLines:
		r.srv.Cut()
	case restart:
		r.restart(ctx, d.pause)
	}
}

// restart simulates the restart of a server. The server refuses connections for a while. Then it drops requests with
// credentials until it has read its users. The groups continue after their checkpoints, which an update of the group
// causes too. The embedded server is not really restarted, because it keeps its log in memory.
func (r *groupRun) restart(ctx context.Context, down time.Duration) {
	r.t.Helper()
	r.srv.Refuse()
	r.srv.Cut()
	time.Sleep(time.Millisecond) // otherwise a response that has just arrived would seem to belong to the new period
	for i, g := range r.groups {
		r.update(ctx, i, r.settings(g.name))
	}
	time.Sleep(down)
	up := time.Now()
	remove := r.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if !f.FromServer && f.Login != "" && time.Since(up) < 1400*time.Millisecond {
			return eventstoretest.Drop
		}
		return eventstoretest.Pass
	})
	r.t.Cleanup(remove)
	r.srv.Accept()
}

// write appends events, and then the links to them.
func (r *groupRun) write(ctx context.Context, n int) {
	r.t.Helper()
	rnd := rand.New(rand.NewPCG(r.seed, uint64(len(r.ids))+77))
	bySource := make(map[string][]eventstore.EventData)
	var links []eventstore.EventData
	for range n {
		source := fmt.Sprintf("%s-%d", r.main, rnd.IntN(sources))
		number := len(bySource[source])
		for _, link := range r.links[:len(r.links)-len(links)] {
			if strings.HasSuffix(link, "@"+source) {
				number++
			}
		}
		by := rnd.IntN(correlations)
		bySource[source] = append(bySource[source], eventstore.EventData{
			ID: uuid.New(), Type: "happened", JSON: true, Data: []byte("{}"), Metadata: fmt.Appendf(nil, `{"$correlationId":"c%d"}`, by),
		})
		link := eventstore.EventData{ID: uuid.New(), Type: "$>", Data: fmt.Appendf(nil, "%d@%s", number, source)}
		r.keys[link.ID], r.about[string(link.Data)] = int64(len(r.ids)), int64(len(r.ids))
		r.ids, r.links, r.by = append(r.ids, link.ID), append(r.links, string(link.Data)), append(r.by, by)
		r.written = append(r.written, r.wire.now())
		links = append(links, link)
	}
	for source, events := range bySource {
		_, err := r.direct.Append(ctx, source, eventstore.Any, events)
		require.NoError(r.t, err)
	}
	if n > 0 {
		_, err := r.direct.Append(ctx, r.main, eventstore.Any, links)
		require.NoError(r.t, err)
	}
}

// numberOf returns the number in the main stream of an event or of the link to it. It returns -1 for other events.
func (r *groupRun) numberOf(stream string, number int64) int64 {
	if stream == r.main {
		return number
	}
	if n, ok := r.about[fmt.Sprintf("%d@%s", number, stream)]; ok {
		return n
	}
	return -1
}

// followStream calls each for all events of a stream that the server writes for a group.
func (r *groupRun) followStream(ctx context.Context, stream string, each func(eventstore.ResolvedEvent)) {
	sub, err := subscription.Open(ctx, r.direct, subscription.Config{Stream: stream, RawLinks: true})
	if err != nil {
		if ctx.Err() == nil {
			r.problem("subscribe to %s: %v", stream, err)
		}
		return
	}
	defer func() { _ = sub.Close() }()
	for {
		e, err := sub.Recv(ctx)
		if err != nil {
			if ctx.Err() == nil {
				r.problem("subscription to %s: %v", stream, err)
			}
			return
		}
		each(e)
	}
}

func (r *groupRun) recordParked(group string, e eventstore.ResolvedEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parked = append(r.parked, parkedEntry{at: r.wire.now(), group: group, about: string(e.Event.Data), reason: string(e.Event.Metadata)})
}

func (r *groupRun) recordCheckpoint(group string, e eventstore.ResolvedEvent) {
	number, err := checkpointIn(e)
	if err != nil {
		r.problem("the checkpoint of the group %s is %q, expected a number", group, e.Event.Data)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkpoints = append(r.checkpoints, checkpointWrite{r.wire.now(), group, number})
}

// work runs a worker. It connects, consumes its groups, crashes or leaves, and starts again.
func (r *groupRun) work(ctx context.Context, i int, line *faultnet.Network) {
	worker := r.workers[i]
	rnd := rand.New(rand.NewPCG(r.seed, uint64(i)+1000))
	for run := 1; ctx.Err() == nil; run++ {
		name := fmt.Sprintf("%s.%d", worker.name, run)
		lasts := upTo(rnd, 20*time.Second) + time.Second
		c, err := eventstore.Connect(ctx, r.srv.URL(), eventstore.WithDialer(line.Dial), eventstore.WithName(name))
		if err != nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		alive, end := context.WithTimeout(ctx, lasts)
		crash := func() {
			_ = c.Close()
			end()
		}
		var joined sync.WaitGroup
		for _, g := range worker.groups {
			cfg := worker.cfg
			cfg.Stream, cfg.Group = r.main, r.groups[g].name
			habits := rand.New(rand.NewPCG(rnd.Uint64(), uint64(g)))
			joined.Go(func() { r.consume(alive, c, name, cfg, habits, crash) })
		}
		joined.Wait()
		end()
		_ = c.Close()
		time.Sleep(upTo(rnd, time.Second))
	}
}

// consume consumes one group until the worker stops. It joins again when the subscription has ended.
func (r *groupRun) consume(ctx context.Context, c *eventstore.Client, name string, cfg persistent.Config, habits *rand.Rand, crash func()) {
	timeout := r.settings(cfg.Group).MessageTimeout
	if timeout == persistent.Never {
		timeout = 5 * time.Second
	}
	cfg.MessageTimeout = timeout
	var now *consumer // set by Join and Recv
	cfg.OnNotice = func(n persistent.Notice) { r.handleNotice(n, name, &now) }
	for ctx.Err() == nil {
		g, err := r.join(ctx, c, cfg)
		if err == nil {
			var work sync.WaitGroup
			err = r.receive(ctx, g, &now, &work, timeout, habits, crash)
			_ = g.Close() // the error says that acks may be lost
			work.Wait()
		}
		switch {
		case ctx.Err() != nil, errors.Is(err, eventstore.ErrClosed):
			return
		case errors.Is(err, persistent.ErrGroupNotFound), errors.Is(err, persistent.ErrTooManySubscribers):
			time.Sleep(300 * time.Millisecond)
		default:
			r.problem("worker %s in the group %s: %v", name, cfg.Group, err)
			return
		}
	}
}

func (r *groupRun) receive(ctx context.Context, g groupConsumer, now **consumer, work *sync.WaitGroup, timeout time.Duration, habits *rand.Rand, crash func()) error {
	for {
		m, err := g.Recv(ctx)
		if err != nil {
			return err
		}
		r.received(*now, m)
		h := drawHandling(habits, timeout)
		switch h.habit {
		case forgets:
		case crashes:
			crash()
		case holdsBack:
			if h.wait < timeout {
				r.respond(ctx, g, *now, m, h)
			}
		case acksAtOnce:
			h.wait = 0
			r.respond(ctx, g, *now, m, h)
		case acksTwice:
			h.wait = 0
			r.respond(ctx, g, *now, m, h)
			if err := g.Ack(ctx, m); !errors.Is(err, persistent.ErrStale) {
				r.problem("second ack of a message: got the error %v, expected ErrStale", err)
			}
		default:
			if h.wait == 0 {
				r.respond(ctx, g, *now, m, h)
				continue
			}
			joined := *now
			work.Go(func() {
				time.Sleep(h.wait)
				h.wait = 0
				r.respond(ctx, g, joined, m, h)
			})
		}
	}
}

// handleNotice keeps track of the current consumer on the server. When the client reports that it has joined, this is
// the last one that it has requested.
func (r *groupRun) handleNotice(n persistent.Notice, client string, now **consumer) {
	switch n.Kind {
	case persistent.NoticeJoined, persistent.NoticeRejoined:
		*now = r.wire.current(client, n.Group)
	case persistent.NoticeLost:
		r.mu.Lock()
		r.lost[*now] = true
		r.mu.Unlock()
	default:
	}
}

func (r *groupRun) received(now *consumer, m *persistent.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.got = append(r.got, receivedMessage{now, m.Original().ID, m.Retries})
}

// respond sends one ack or nack, and records it if the client accepts it.
func (r *groupRun) respond(ctx context.Context, g groupConsumer, now *consumer, m *persistent.Message, h handling) {
	a := sentResponse{at: r.wire.now(), m: now, id: m.Original().ID, response: h.response, delay: h.wait}
	var err error
	switch h.response {
	case acked:
		err = g.Ack(ctx, m)
	case retries:
		err = g.RetryAfter(ctx, h.wait, "again", m)
	case parks:
		err = g.Nack(ctx, persistent.ActionPark, "later", m)
	case skips:
		err = g.Nack(ctx, persistent.ActionSkip, "never mind", m)
	case stops:
		err = g.Nack(ctx, persistent.ActionStop, "stop", m)
	}
	switch {
	case err == nil:
		r.mu.Lock()
		r.responses = append(r.responses, a)
		r.mu.Unlock()
	case !errors.Is(err, persistent.ErrStale):
		r.problem("send %s for a message: %v", h.response, err)
	}
}

// drain joins a group over a connection without faults. It acknowledges all messages, replays the parked ones, and
// acknowledges them too.
func (r *groupRun) drain(ctx context.Context, i int) {
	name := "drainer-" + r.groups[i].name
	c, err := eventstore.Connect(ctx, r.srv.URL(), eventstore.WithDialer(r.srv.Dial), eventstore.WithName(name))
	if err != nil {
		r.problem("%s: %v", name, err)
		return
	}
	defer func() { _ = c.Close() }()
	var now *consumer
	g, err := r.join(ctx, c, persistent.Config{
		Stream: r.main, Group: r.groups[i].name, Window: 20,
		OnNotice: func(n persistent.Notice) { r.handleNotice(n, name, &now) },
	})
	if err != nil {
		r.problem("%s: %v", name, err)
		return
	}
	idle := 3*time.Second + max(r.settings(r.groups[i].name).MessageTimeout, 0)
	for replayed := false; ; replayed = true {
		if err = r.ackAll(ctx, g, &now, idle); err != nil || replayed || r.admin == nil {
			break
		}
		if err = r.admin.ReplayParked(ctx, r.main, r.groups[i].name); err != nil {
			break
		}
	}
	if err != nil {
		r.problem("%s: %v", name, err)
	}
	r.checkIdle(ctx, r.groups[i].name)
	if err := g.Close(); err != nil {
		r.problem("%s: %v", name, err)
	}
}

// ackAll acknowledges all messages until no message has come for the time idle.
func (r *groupRun) ackAll(ctx context.Context, g groupConsumer, now **consumer, idle time.Duration) error {
	for {
		quiet, cancel := context.WithTimeout(ctx, idle)
		m, err := g.Recv(quiet)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			return nil
		}
		if err != nil {
			return err
		}
		r.received(*now, m)
		r.respond(ctx, g, *now, m, handling{response: acked})
	}
}

// checkIdle checks that the server has no more messages for the group.
func (r *groupRun) checkIdle(ctx context.Context, group string) {
	if r.admin == nil {
		return
	}
	g, err := r.admin.Group(ctx, r.main, group)
	if err != nil || g.InFlight+g.RetryBuffer+g.ReadBuffer != 0 {
		r.problem("the group %s has not finished all %d events: %+v, error %v", group, len(r.ids), g, err)
	}
}
