package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/backlog"
)

// DefaultStalledAfter is the default of Checker.StalledAfter.
const DefaultStalledAfter = time.Minute

const (
	checkLimit  = 15 * time.Second // after it, a check reports what it has
	scanLimit   = time.Second      // for counting the events of one consumer
	scansLimit  = 6 * time.Second  // after this part of a check, each count reads only one page
	maxRequests = 32               // at the same time
)

// Server describes how to reach the server to check.
type Server struct {
	// Client is nil if there is no connection, as with a cluster that has no leader.
	Client *eventstore.Client
	// CallOptions apply to every request of Client, for example to send the credentials of a web UI user.
	CallOptions []eventstore.CallOption
	// Admin returns a client for the HTTP API of the leader.
	Admin func(ctx context.Context) (*admin.Admin, error)
	// AnyNode returns a client for the HTTP API of any node. It is used to list the nodes if Admin fails or the leader
	// does not answer, and may be nil.
	AnyNode func(ctx context.Context) (*admin.Admin, error)
}

// Checker checks one server on behalf of one user. The zero value is ready to use, and it is safe for concurrent use.
//
// A Checker remembers the progress of consumers and how far it has searched for listeners, so later checks are faster
// than the first.
type Checker struct {
	// StalledAfter is how long an event may wait without any progress before that is a problem.
	StalledAfter time.Duration
	// Listeners names the checkpoint streams of the listeners to check. If it is empty, Check searches the log for
	// them.
	Listeners []string

	once sync.Once
	turn chan struct{} // holds a value while a check runs, which then owns the fields below

	history  history
	search   search
	noGossip time.Time // when a single node last left a request for gossip unanswered
}

// check is one call of Check or CheckListener.
type check struct {
	*Checker
	Server

	named []string // the streams of the listeners to check; empty to search for them
	began time.Time
	slots chan struct{} // holds a value for each running request

	mu       sync.Mutex
	report   Report
	unknown  map[string][]string // the names of the items for which something is not known, by the text of the note
	rejected error               // the server does not accept the login
}

// Check returns the current state of a server. It takes about 3 s if it has to watch a consumer for progress, and at
// most 15 s. It returns an error only if ctx is done or the credentials are rejected; other failures are part of the
// report.
func (c *Checker) Check(ctx context.Context, s Server) (Report, error) {
	return c.inTurn(ctx, s, func(ctx context.Context, k *check) { k.run(ctx) })
}

// inTurn calls run when no other check runs, with the time limit of a check. It returns what run has found.
func (c *Checker) inTurn(ctx context.Context, s Server, run func(context.Context, *check)) (Report, error) {
	c.once.Do(func() { c.turn = make(chan struct{}, 1) })
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return Report{}, ctx.Err()
	}
	k := &check{Checker: c, Server: s, named: c.Listeners, began: time.Now(), slots: make(chan struct{}, maxRequests), unknown: map[string][]string{}}
	c.history.forgetOld()
	limited, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	run(limited, k)
	if ctx.Err() != nil {
		return Report{}, ctx.Err()
	}
	if k.rejected != nil {
		return Report{}, k.rejected
	}
	for text, names := range k.unknown {
		k.note(text, listOf(names))
	}
	k.report.Time = time.Now()
	k.report.sort()
	return k.report, nil
}

func (k *check) run(ctx context.Context) {
	var parts sync.WaitGroup
	var projections []admin.Projection
	var isListed bool
	defer func() {
		if parts.Wait(); isListed {
			k.checkSources()
		}
		if ctx.Err() != nil {
			k.note("The check reached its time limit of %v.", checkLimit)
			k.report.Incomplete = true
		}
	}()
	if leader, err := k.Admin(ctx); err == nil {
		parts.Go(func() { k.checkNodes(ctx, leader) })
		parts.Go(func() { k.checkGroups(ctx, leader) })
		projections, isListed = k.listProjections(ctx, leader)
		parts.Go(func() { k.checkProjections(ctx, leader, projections) })
	} else if !k.checkWithoutLeader(ctx, err) {
		return
	}
	k.checkListeners(ctx, projections)
}

// checkWithoutLeader checks the nodes after Admin has failed. It reports whether streams can be read.
func (k *check) checkWithoutLeader(ctx context.Context, cause error) bool {
	var node *admin.Admin
	if k.AnyNode != nil {
		node, _ = k.AnyNode(ctx) // cause says why it fails
	}
	switch {
	case node == nil:
		k.fail("Nodes, groups and projections", cause)
	case k.checkNodes(ctx, node):
		k.fail("Groups and projections", cause)
	default:
		k.fail("Groups, projections and listeners", errors.New("the cluster has no leader"))
		return false
	}
	return true
}

func (k *check) stalledAfter() time.Duration { return cmp.Or(k.StalledAfter, DefaultStalledAfter) }

func (k *check) add(item Item) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.report.Items = append(k.report.Items, item)
}

func (k *check) note(format string, args ...any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.report.Notes = append(k.report.Notes, fmt.Sprintf(format, args...))
}

// fail notes that whole parts, such as "Groups", were not checked.
func (k *check) fail(parts string, err error) {
	k.note("%s were not checked: %v.", parts, err)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.report.Incomplete = true
	if errors.Is(err, eventstore.ErrNotAuthenticated) {
		k.rejected = err
	}
}

// noteUnknown notes that something, such as "The lag", is not known for an item. Items with the same reason share a note.
func (k *check) noteUnknown(what string, item *Item, err error) {
	for op := (*eventstore.OpError)(nil); errors.As(err, &op); { // it has the stream, which differs between the items
		err = op.Err
	}
	text := fmt.Sprintf("%s of %%s is unknown: %s.", what, strings.ReplaceAll(err.Error(), "%", "%%"))
	name := string(item.Kind) + " " + strconv.Quote(item.Name)
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.Contains(k.unknown[text], name) {
		k.unknown[text] = append(k.unknown[text], name)
	}
}

func listOf(names []string) string {
	const shown = 3
	if slices.Sort(names); len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

var errNoClient = errors.New("there is no connection to the server")

// limited calls f when fewer than maxRequests others run.
func (k *check) limited(f func()) {
	k.slots <- struct{}{}
	defer func() { <-k.slots }()
	f()
}

// each calls f for all elements at the same time, and waits.
func each[T any](list []T, f func(*T)) {
	var running sync.WaitGroup
	for i := range list {
		running.Go(func() { f(&list[i]) })
	}
	running.Wait()
}

// readOptions returns the options for a read without resolving links.
func (k *check) readOptions(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.Options(k.CallOptions...), eventstore.RawLinks())
}

// count counts waiting events within the limits of a check.
func (k *check) count(ctx context.Context, q backlog.Query) (backlog.Backlog, error) {
	if k.Client == nil {
		return backlog.Backlog{}, errNoClient
	}
	q.Until, q.Options = time.Now().Add(min(scanLimit, scansLimit-time.Since(k.began))), []eventstore.ReadOption{eventstore.Options(k.CallOptions...)}
	return backlog.Count(ctx, k.Client, q)
}

// addBacklog adds waiting events to the lag of an item.
func (i *Item) addBacklog(b *backlog.Backlog) {
	if i.Lag == nil {
		i.Lag = new(int64)
	}
	*i.Lag += b.Events
	i.LagIsLowerBound = i.LagIsLowerBound || b.IsLowerBound
	if b.Events > 0 {
		i.OldestWaiting = earlier(i.OldestWaiting, b.Oldest)
	}
}
