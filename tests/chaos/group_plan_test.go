package chaos_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/persistent"
)

// groupPlan is everything that depends on the seed: the groups, the workers, the faults on their lines, and the
// changes of the groups.
type groupPlan struct {
	seed     uint64
	groups   []plannedGroup
	workers  []plannedWorker
	steps    []managerStep
	duration time.Duration // when the workers stop
}

type plannedGroup struct {
	name     string
	settings persistent.Settings
}

// plannedWorker consumes groups over one connection. It leaves, crashes and starts again.
type plannedWorker struct {
	name   string
	groups []int
	cfg    persistent.Config // without the names of stream and group
	faults faultnet.Options
}

type stepKind string

const (
	appendEvents  stepKind = "append events"
	updateGroup   stepKind = "update"
	recreateGroup stepKind = "delete and create"
	replayParked  stepKind = "replay what is parked"
	cutLines      stepKind = "cut all connections"
	restart       stepKind = "restart the server"
)

// managerStep is a change that the test itself makes. Its time has a fraction of a millisecond that no other step
// has, and all other times are whole milliseconds after a step. So only the results of the step happen in the same
// instant.
type managerStep struct {
	at       time.Duration
	kind     stepKind
	group    int
	settings persistent.Settings
	count    int
	pause    time.Duration // how long the group or the server is missing
}

// The events are in several streams. The groups are on a stream of links to them.
const sources, correlations = 5, 4

func newGroupPlan(seed uint64) *groupPlan {
	r := rand.New(rand.NewPCG(seed, 5))
	p := &groupPlan{seed: seed, duration: upTo(r, 25*time.Second) + 10*time.Second}
	strategies := []persistent.Strategy{persistent.StrategyRoundRobin, persistent.StrategyDispatchToSingle, persistent.StrategyPinned, persistent.StrategyPinnedByCorrelation}
	r.Shuffle(len(strategies), func(i, k int) { strategies[i], strategies[k] = strategies[k], strategies[i] })
	for i := range 1 + r.IntN(3) {
		p.groups = append(p.groups, plannedGroup{fmt.Sprintf("g%d", i), groupSettings(r, strategies[i])})
	}
	for i := range max(2, len(p.groups)) + r.IntN(4) {
		p.addWorker(r, i)
	}
	p.add(r, managerStep{kind: appendEvents, count: r.IntN(60)}, 0)
	for range 3 + r.IntN(5) {
		p.add(r, managerStep{kind: appendEvents, count: 1 + r.IntN(30)}, p.duration)
	}
	kinds := []stepKind{updateGroup, updateGroup, recreateGroup, replayParked, replayParked, cutLines, restart}
	for range r.IntN(7) {
		d := managerStep{kind: kinds[r.IntN(len(kinds))], group: r.IntN(len(p.groups)), pause: upTo(r, 3*time.Second)}
		d.settings = groupSettings(r, strategies[r.IntN(len(strategies))])
		if r.IntN(3) > 0 {
			d.settings.Strategy = p.groups[d.group].settings.Strategy
		}
		p.add(r, d, p.duration)
	}
	slices.SortStableFunc(p.steps, func(a, b managerStep) int { return int(a.at - b.at) })
	for i := range p.steps {
		p.steps[i].at += time.Duration(7*i) * time.Microsecond
	}
	return p
}

func (p *groupPlan) add(r *rand.Rand, d managerStep, before time.Duration) {
	if before > 0 {
		d.at = upTo(r, before)
	}
	p.steps = append(p.steps, d)
}

func (p *groupPlan) addWorker(r *rand.Rand, i int) {
	w := plannedWorker{name: fmt.Sprintf("w%d", i), groups: []int{i % len(p.groups)}}
	if other := r.IntN(len(p.groups)); other != w.groups[0] && r.IntN(3) == 0 {
		w.groups = append(w.groups, other)
	}
	w.cfg.Window = 1 + r.IntN(12)
	w.cfg.AckEvery = 1 + r.IntN(w.cfg.Window)
	w.cfg.AckAfter = upTo(r, 200*time.Millisecond) + time.Millisecond
	w.faults = faultnet.Options{
		Kinds: []faultnet.Kind{faultnet.Cut, faultnet.Reset, faultnet.HalfClose, faultnet.Delay, faultnet.Stall, faultnet.Swallow, faultnet.Drip},
		Max:   r.IntN(12), Frames: 40, Bytes: 600,
	}
	p.workers = append(p.workers, w)
}

func groupSettings(r *rand.Rand, strategy persistent.Strategy) persistent.Settings {
	s := persistent.DefaultSettings()
	s.Strategy = strategy
	s.MessageTimeout = upTo(r, 3*time.Second) + 700*time.Millisecond
	if r.IntN(8) == 0 {
		s.MessageTimeout = persistent.Never
	}
	s.MaxRetries = r.IntN(5)
	s.Buffer = 10 + r.IntN(60)
	s.ReadBatch = 1 + r.IntN(s.Buffer-1)
	s.LiveBuffer = 1 + r.IntN(30)
	s.CheckpointAfter = time.Second
	s.CheckpointMin, s.CheckpointMax = 1+r.IntN(5), 1+r.IntN(20)
	s.RawLinks = r.IntN(4) == 0
	if r.IntN(6) == 0 {
		s.MaxSubscribers = 2
	}
	return s
}

// shorten compresses the plan into a shorter time.
func (p *groupPlan) shorten(duration time.Duration) {
	if p.duration <= duration {
		return
	}
	for i := range p.steps {
		p.steps[i].at = time.Duration(float64(p.steps[i].at) * float64(duration) / float64(p.duration))
	}
	p.duration = duration
}

func (p *groupPlan) String() string {
	var b strings.Builder
	for _, g := range p.groups {
		fmt.Fprintf(&b, "group %s: %s\n", g.name, settingsText(g.settings))
	}
	for _, w := range p.workers {
		fmt.Fprintf(&b, "worker %s consumes the groups %v: window %d, sends acks after %d messages or %v, at most %d faults on its lines\n",
			w.name, w.groups, w.cfg.Window, w.cfg.AckEvery, w.cfg.AckAfter, w.faults.Max)
	}
	for _, d := range p.steps {
		fmt.Fprintf(&b, "%v %s", d.at, d.kind)
		switch d.kind {
		case appendEvents:
			fmt.Fprintf(&b, ": %d", d.count)
		case updateGroup:
			fmt.Fprintf(&b, " %s: %s", p.groups[d.group].name, settingsText(d.settings))
		case recreateGroup:
			fmt.Fprintf(&b, " %s after %v: %s", p.groups[d.group].name, d.pause, settingsText(d.settings))
		case replayParked:
			fmt.Fprintf(&b, " of %s", p.groups[d.group].name)
		case restart:
			fmt.Fprintf(&b, ", for %v", d.pause)
		default:
		}
		b.WriteString("\n")
	}
	return b.String()
}

func settingsText(s persistent.Settings) string {
	return fmt.Sprintf("%s, message timeout %v, %d retries, buffer %d, read batch %d, live buffer %d, checkpoint after %d to %d messages, raw links %t, at most %d consumers",
		s.Strategy, s.MessageTimeout, s.MaxRetries, s.Buffer, s.ReadBatch, s.LiveBuffer, s.CheckpointMin, s.CheckpointMax, s.RawLinks, s.MaxSubscribers)
}

// habit is what a worker does with a message.
type habit uint8

const (
	acksAtOnce habit = iota
	acksLater
	acksTwice
	nacks
	holdsBack // requests a retry after a while
	hangs     // until the message has timed out, and then acknowledges it
	forgets
	crashes // closes the connection without a response
)

// handling is what a worker does with one message.
type handling struct {
	habit    habit
	response response
	wait     time.Duration
}

func drawHandling(r *rand.Rand, timeout time.Duration) handling {
	h := handling{response: acked, wait: upTo(r, 400*time.Millisecond)}
	switch n := r.IntN(100); {
	case n < 50:
		h.habit = acksAtOnce
	case n < 68:
		h.habit = acksLater
	case n < 71:
		h.habit = acksTwice
	case n < 89:
		h.habit = nacks
		h.response = []response{parks, parks, retries, retries, retries, retries, skips, stops}[r.IntN(8)]
		h.wait *= time.Duration(r.IntN(2))
	case n < 92:
		h.habit, h.response = holdsBack, retries
		h.wait++
	case n < 96:
		h.habit, h.wait = hangs, timeout*time.Duration(11+r.IntN(20))/10
	case n < 98:
		h.habit = forgets
	default:
		h.habit = crashes
	}
	return h
}
