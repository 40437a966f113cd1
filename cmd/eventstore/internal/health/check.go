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
	checkTimeout = 15 * time.Second // a check stops after this long and reports what it has found
	scanTimeout  = time.Second      // the time allowed for counting one consumer's waiting events
	scanBudget   = 6 * time.Second  // after this long, we save time by reading only one page of each backlog
	maxRequests  = 32               // limits the concurrent requests of a check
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
	// Listeners selects the listeners to check, each by its checkpoint stream or by the name of its model. If it is
	// empty, Check searches the log for them.
	Listeners []string

	once sync.Once
	lock chan struct{} // a lock that a running check holds; it guards the fields below

	history  history
	search   search
	noGossip time.Time // when a gossip request to a standalone server last timed out
}

// check holds the state of one call to Check or CheckListener.
type check struct {
	*Checker
	Server

	requested []string // the streams or models of the listeners to check; if it is empty, we search the log for all
	startedAt time.Time
	slots     chan struct{} // a semaphore that limits concurrent requests

	mu       sync.Mutex
	report   Report
	unknown  map[string][]string // maps a note such as "The lag of %s is unknown" to the items it is about
	rejected error               // set if the server has rejected the credentials
}

// Check returns the current state of a server. It takes about 3 s if it has to watch a consumer for progress, and at
// most 15 s, not counting the wait for a concurrent check. It returns an error only if ctx is done or the credentials
// are rejected; other failures are part of the report.
func (c *Checker) Check(ctx context.Context, s Server) (Report, error) {
	return c.runExclusive(ctx, s, func(ctx context.Context, k *check) { k.run(ctx) })
}

// runExclusive runs one check with a timeout and returns its report. It first waits for any other check to finish,
// because all checks of a Checker update the same state.
func (c *Checker) runExclusive(ctx context.Context, s Server, run func(context.Context, *check)) (Report, error) {
	c.once.Do(func() { c.lock = make(chan struct{}, 1) })
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return Report{}, ctx.Err()
	}

	k := &check{Checker: c, Server: s, requested: c.Listeners, startedAt: time.Now(), slots: make(chan struct{}, maxRequests), unknown: map[string][]string{}}
	c.history.evictExpired()

	limited, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	run(limited, k)
	if ctx.Err() != nil {
		return Report{}, ctx.Err()
	}
	if k.rejected != nil {
		return Report{}, k.rejected
	}

	for text, names := range k.unknown {
		k.addNote(text, listOf(names))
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
		parts.Wait()
		if isListed {
			k.checkSources()
		}
		if ctx.Err() != nil {
			k.addNote("The check reached its time limit of %v.", checkTimeout)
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

// checkWithoutLeader is the fallback for when we cannot reach the leader's HTTP API. It asks any reachable node for the
// cluster's status. It returns false if there is no leader at all, which means that streams cannot be read either.
func (k *check) checkWithoutLeader(ctx context.Context, cause error) bool {
	var node *admin.Admin
	if k.AnyNode != nil {
		node, _ = k.AnyNode(ctx) // if this fails too, we report the original error
	}

	switch {
	case node == nil:
		k.markUnchecked("Nodes, groups and projections", cause)
	case k.checkNodes(ctx, node):
		k.markUnchecked("Groups and projections", cause)
	default:
		k.markUnchecked("Groups, projections and listeners", errors.New("the cluster has no leader"))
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

func (k *check) addNote(format string, args ...any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.report.Notes = append(k.report.Notes, fmt.Sprintf(format, args...))
}

// markUnchecked marks the report as incomplete, and adds a note that parts of the server, such as "Groups", were not
// checked.
func (k *check) markUnchecked(parts string, err error) {
	k.addNote("%s were not checked: %v.%s", parts, err, whoMay(err))

	k.mu.Lock()
	defer k.mu.Unlock()
	k.report.Incomplete = true
	if errors.Is(err, eventstore.ErrNotAuthenticated) {
		k.rejected = err
	}
}

// addUnknown adds a line to the report, such as "The lag of X is unknown: timeout", where what is "The lag" and item is
// X. Lines that differ only in the item are merged.
func (k *check) addUnknown(what string, item *Item, err error) {
	// Unwrap the error to drop the stream name, so that equal errors can be merged into one line of the report.
	for op := (*eventstore.OpError)(nil); errors.As(err, &op); {
		err = op.Err
	}
	text := fmt.Sprintf("%s of %%s is unknown: %s.%s", what, strings.ReplaceAll(err.Error(), "%", "%%"), whoMay(err))
	name := string(item.Kind) + " " + strconv.Quote(item.Name)

	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.Contains(k.unknown[text], name) {
		k.unknown[text] = append(k.unknown[text], name)
	}
}

// whoMay returns the sentence to append to a note about a refusal, or "" for any other error.
func whoMay(err error) string {
	if errors.Is(err, eventstore.ErrAccessDenied) {
		return " A user in $admins may check everything."
	}
	return ""
}

func listOf(names []string) string {
	const shown = 3
	slices.Sort(names)
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

var errNoClient = errors.New("there is no connection to the server")

// withSlot calls f once a request slot is free, so that a check does not flood the server.
func (k *check) withSlot(f func()) {
	k.slots <- struct{}{}
	defer func() { <-k.slots }()
	f()
}

// each calls f concurrently for all elements of list, and waits for the calls to return.
func each[T any](list []T, f func(*T)) {
	var running sync.WaitGroup
	for i := range list {
		running.Go(func() { f(&list[i]) })
	}
	running.Wait()
}

// readOptions returns options that make a read use the check's credentials and leave links unresolved.
func (k *check) readOptions(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.Options(k.CallOptions...), eventstore.RawLinks())
}

// count counts the events that are waiting for a consumer. If it runs out of time, the result is a lower bound.
func (k *check) count(ctx context.Context, q backlog.Query) (backlog.Backlog, error) {
	if k.Client == nil {
		return backlog.Backlog{}, errNoClient
	}
	q.Until = time.Now().Add(min(scanTimeout, scanBudget-time.Since(k.startedAt)))
	q.Options = []eventstore.ReadOption{eventstore.Options(k.CallOptions...)}
	return backlog.Count(ctx, k.Client, q)
}

// addBacklog adds the unprocessed events that b has counted to this consumer's lag.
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
