package chaos_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A run has faults and rollouts until sagaFaultsEnd. Users go on until sagaUsersEnd, when the last lease of a killed
// process has long expired.
const (
	sagaFaultsEnd = 90 * time.Second
	sagaUsersEnd  = sagaFaultsEnd + 30*time.Second
	sagaOrders    = 7
)

// Some further orders have only one event, so no later event repairs a time that the saga has lost or failed to move.
const (
	quietOrders   = 4  // are due around the end of the run
	distantOrders = 10 // are due long after it
)

// sagaPlan is everything that depends on the seed in a test of sagas.
type sagaPlan struct {
	seed     uint64
	grpc     string // the dialect, or "" for TCP
	parallel int
	latency  time.Duration // the longest wait before a request

	actions  []shopAction // by time
	outages  []providerOutage
	replays  []time.Duration // the pause before each
	rollouts []sagaRollout
	lives    [2][]sagaLife // for each replica, more than it needs
}

// shopAction is an event that a user stores. Those with a negative time precede the first process.
type shopAction struct {
	at        time.Duration
	stream    string
	eventType string
	text      string
	due       time.Duration // 0 for none
}

// sagaRollout replaces the process of each replica at its own time.
type sagaRollout struct {
	release int
	at      [2]time.Duration
}

// sagaLife is the fate of one process.
type sagaLife struct {
	after     time.Duration // the pause since the end of its predecessor
	lasts     time.Duration // unless a rollout or its fault ends it earlier
	isKilled  bool          // in the end, instead of being stopped
	loseEvery int           // the reply to one in so many writes is lost; 0 for none
	fault     sagaFault
}

// sagaFault kills or freezes a process directly before one of its requests.
type sagaFault struct {
	among   string // the kind of requests that are counted; "" for no fault
	number  int
	freezes time.Duration // 0 for a kill
}

// The kinds of requests before which a fault can happen.
const (
	anyRequest      = "requests"
	takeoverRequest = "requests of a takeover"
	rosterWrite     = "writes of the roster"
	listWrite       = "writes of a list of deadlines"
	commandWrite    = "writes of commands and decisions"
)

func newSagaPlan(seed uint64) *sagaPlan {
	r := rand.New(rand.NewPCG(seed, 94))
	p := &sagaPlan{
		seed:     seed,
		parallel: []int{1, 8}[(seed+seed/16)%2],
		latency:  time.Duration(r.IntN(3)) * time.Millisecond,
	}
	if seed%8 == 4 { // a run over gRPC costs as much as five over TCP
		p.grpc = []string{"26.1", "23.10"}[seed/8%2]
	}

	for order := range sagaOrders {
		p.addOrder(r, strconv.Itoa(order))
	}
	p.addSingleEvents(r)
	for range sagaOrders {
		p.actions = append(p.actions, shopAction{at: upTo(r, sagaUsersEnd), stream: "stock-" + drawArticle(r), eventType: "stocked"})
	}
	p.actions = append(p.actions, shopAction{at: -1, stream: "plan-1", eventType: "moved", due: time.Second + upTo(r, 20*time.Second)})
	slices.SortStableFunc(p.actions, func(a, b shopAction) int { return cmp.Compare(a.at, b.at) })

	p.addOutages(r)
	p.addRollouts(r)
	for range r.IntN(3) {
		p.replays = append(p.replays, upTo(r, sagaFaultsEnd/2))
	}
	for i := range p.lives {
		for range 40 {
			p.lives[i] = append(p.lives[i], drawLife(r))
		}
	}
	return p
}

func drawArticle(r *rand.Rand) string { return []string{"lamp", "desk"}[r.IntN(2)] }

func (p *sagaPlan) addOrder(r *rand.Rand, key string) {
	at := upTo(r, sagaFaultsEnd) - 15*time.Second
	add := func(a shopAction) {
		a.at = at
		a.stream = cmp.Or(a.stream, "order-"+key)
		p.actions = append(p.actions, a)
	}

	var times []time.Duration
	move := func() {
		times = append(times, max(at, 0)+time.Second+upTo(r, 40*time.Second))
		add(shopAction{eventType: "moved", due: times[len(times)-1]})
	}
	add(shopAction{eventType: "placed", text: drawArticle(r)})
	move()

	for range 10 {
		at += upTo(r, 14*time.Second) * time.Duration(min(r.IntN(4), 1))
		if at >= sagaUsersEnd {
			return
		}

		switch r.IntN(13) {
		case 0, 1:
			move()
		case 2:
			add(shopAction{eventType: "moved"})
		case 3, 4:
			add(shopAction{eventType: "moved", due: times[r.IntN(len(times))]})
		case 5, 6:
			add(shopAction{eventType: "billed"})
		case 7:
			add(shopAction{eventType: "returned"})
		case 8:
			add(shopAction{eventType: "placed", text: drawArticle(r)})
		case 9:
			add(shopAction{eventType: []string{"muted", "unmuted"}[r.IntN(2)]})
		case 10: // the outcome of the charge races with the deadline
			at = min(max(at, times[len(times)-1]-upTo(r, 1500*time.Millisecond)), sagaUsersEnd)
			add(shopAction{eventType: "billed"})
		default:
			add(shopAction{stream: "hook-" + key, eventType: "notified"})
		}
	}
}

func (p *sagaPlan) addSingleEvents(r *rand.Rand) {
	for i := range quietOrders + distantOrders {
		a := shopAction{at: upTo(r, sagaFaultsEnd), stream: "order-" + strconv.Itoa(sagaOrders+i), eventType: "moved", due: 48 * time.Hour}
		if i < quietOrders {
			a.due = sagaUsersEnd + upTo(r, earlierReminderLead)
		}
		p.actions = append(p.actions, a)
	}
}

func (p *sagaPlan) addOutages(r *rand.Rand) {
	add := func(o providerOutage) {
		o.from = upTo(r, sagaFaultsEnd)
		o.until = min(o.from+upTo(r, sagaFaultsEnd), sagaUsersEnd)
		p.outages = append(p.outages, o)
	}

	add(providerOutage{isMailer: true})
	for range 3 {
		add(providerOutage{order: strconv.Itoa(r.IntN(sagaOrders))})
	}
	if r.IntN(3) == 0 {
		add(providerOutage{})
	}
}

// addRollouts ends with a release that has all steps, so that each step has to catch up in the end.
func (p *sagaPlan) addRollouts(r *rand.Rand) {
	const count = 4
	const interval = sagaFaultsEnd / count

	p.rollouts = []sagaRollout{{release: firstRelease}}
	for i := range count - 1 {
		previous := p.rollouts[i].release
		next := sagaRollout{release: 1 + (previous+r.IntN(3))%4}
		for replica := range next.at {
			next.at[replica] = time.Duration(i)*interval + interval/2 + upTo(r, interval)
		}
		p.rollouts = append(p.rollouts, next)
	}

	last := []int{addingRelease, earlierRelease}[r.IntN(2)]
	p.rollouts = append(p.rollouts, sagaRollout{release: last, at: [2]time.Duration{sagaFaultsEnd - upTo(r, interval/2), sagaFaultsEnd}})
}

func drawLife(r *rand.Rand) sagaLife {
	life := sagaLife{
		after:    upTo(r, 3*time.Second),
		lasts:    5*time.Second + upTo(r, 70*time.Second),
		isKilled: r.IntN(3) == 0,
	}
	if r.IntN(2) == 0 {
		life.loseEvery = 4 + r.IntN(20)
	}

	faults := []sagaFault{
		{among: anyRequest, number: 1 + r.IntN(8)}, // in New
		{among: anyRequest, number: 1 + r.IntN(40)},
		{among: takeoverRequest, number: 1 + r.IntN(28)},
		{among: takeoverRequest, number: 1 + r.IntN(28)},
		{among: rosterWrite, number: 1 + r.IntN(3)},
		{among: listWrite, number: 1 + r.IntN(8)},
		{among: commandWrite, number: 1 + r.IntN(20)},
	}
	if i := r.IntN(2 * len(faults)); i < len(faults) {
		life.fault = faults[i]
	}
	if r.IntN(3) == 0 {
		life.fault.freezes = 10*time.Second + upTo(r, 15*time.Second)
	}
	return life
}

// releaseAt returns the release that a replica starts at a time, and when the next rollout replaces it.
func (p *sagaPlan) releaseAt(replica int, at time.Duration) (release int, until time.Duration) {
	for _, rollout := range p.rollouts {
		if rollout.at[replica] > at {
			return release, rollout.at[replica]
		}
		release = rollout.release
	}
	return release, 0
}

func (p *sagaPlan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, Parallel %d, latency up to %v\n", cmp.Or(p.grpc, "TCP"), p.parallel, p.latency)
	for _, rollout := range p.rollouts {
		fmt.Fprintf(&b, "release %d at %v\n", rollout.release, rollout.at)
	}
	for _, o := range p.outages {
		fmt.Fprintf(&b, "a provider (mailer: %t) is down for the order %q from %v until %v\n", o.isMailer, o.order, o.from, o.until)
	}
	return b.String()
}
