package projections

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Projector writes the index streams of the system projections. It reads the log, builds the links for each event, and
// sends them to the writer in batches. The log itself is the queue, so a projector that falls behind needs no extra
// memory, and the writer never waits for it.
//
// All links for an event are committed together, in log order. After a restart, the metadata of the last link therefore
// shows where to continue (see resume). Only a projection that was stopped stores its position (see bookmark).
type Projector struct {
	node  *core.Node
	limit int            // a batch is full when it has this many links
	next  store.Position // the log position of the next record to index
	batch pendingBatch
	names indexNames
	seen  [projectionsCount]int64 // how many events each projection has seen in the current batch

	bookmarks [projectionsCount]bookmark // the last stored position of each projection that is behind

	holds store.Holds

	// wake signals the Run goroutine that there is work to do. Sends never block, and the channel is never closed.
	wake chan struct{}

	mu              sync.Mutex
	indexed         int64         // all events up to this commit position have been indexed
	changed         chan struct{} // closed and replaced to wake the waiters whenever indexed increases
	switches        [projectionsCount]switchState
	switchesChanged bool // a request to start, stop or reset a projection has not been applied yet
}

// These limits keep a batch of links small enough for the writer to commit in a few milliseconds. Only one batch is in
// flight at a time.
const (
	maxLinks     = 4096
	maxLinkBytes = 1 << 20
)

// pendingBatch collects links for the writer and receives the writer's reply. Its buffers are reused between batches.
type pendingBatch struct {
	core.LinkBatch
	buf    []byte        // backing storage for the data and metadata of the links
	done   chan struct{} // receives a value when the writer has replied
	failed bool          // the commit failed; valid only after a receive from done
}

// Reply implements core.Requester.
func (b *pendingBatch) Reply(_ *core.Origin, c *core.Outcome) {
	b.failed = c.Failed()
	wake.Up(b.done)
}

func (b *pendingBatch) Flush()           {}
func (b *pendingBatch) BodyReleased(int) {}

// New returns a projector for the log of a node. Run starts it.
func New(n *core.Node) *Projector {
	p := &Projector{
		node:    n,
		limit:   maxLinks,
		wake:    make(chan struct{}, 1),
		indexed: -1,
		changed: make(chan struct{}),
		batch:   pendingBatch{done: make(chan struct{}, 1)},
	}
	for i := range p.switches {
		if p.has(id(i)) {
			p.switches[i] = newSwitch()
		}
	}
	return p
}

// Committed wakes the projector. It is called by the writer after each commit.
func (p *Projector) Committed(streams []string) {
	if hasReset(streams) {
		p.mu.Lock()
		p.switchesChanged = true
		p.indexed = -1 // nothing counts as indexed now, so Wait blocks until the rebuild is done
		p.mu.Unlock()
	}
	wake.Up(p.wake)
}

// Hold postpones the indexing of events that are committed from now on, until release is called.
func (p *Projector) Hold() (release func()) {
	releaseHold := p.holds.Add(p.node.Store)
	return func() {
		releaseHold()
		wake.Up(p.wake)
	}
}

// Run writes links until the server is closed.
func (p *Projector) Run() {
	err := p.initPosition()
	for more := true; err == nil; {
		if !more {
			select {
			case <-p.wake:
			case <-p.node.Stop:
				return
			}
		}

		more, err = p.step()
		if errors.Is(err, core.ErrNotStored) {
			more = true
			err = p.waitBeforeRetry()
			if err == nil && p.node.InCluster() {
				err = p.initPosition()
			}
		}
	}

	if !errors.Is(err, core.ErrClosed) {
		p.node.Log.LogAttrs(context.Background(), slog.LevelError, "system projections failed", slog.Any("err", err))
	}
}

// initPosition determines the log position at which indexing resumes. In a cluster, it first waits until this node is
// the leader.
func (p *Projector) initPosition() error {
	if p.node.InCluster() {
		for p.batch.Term = p.node.Leadership(); p.batch.Term == 0; p.batch.Term = p.node.Leadership() {
			if err := p.waitBeforeRetry(); err != nil {
				return err
			}
		}
	}
	return p.resume()
}

// step indexes one batch of log records, and reports whether more records are ready to be indexed.
func (p *Projector) step() (more bool, err error) {
	if err := p.applySwitches(); err != nil {
		return false, err
	}

	from := p.next
	at := p.node.Store.Tip().Commit
	limit, held := p.holds.Limit(), false

	p.seen = [projectionsCount]int64{}
	p.batch.Links = p.batch.Links[:0]
	p.batch.buf = p.batch.buf[:0]
	if cap(p.batch.buf) > 2*maxLinkBytes {
		p.batch.buf = nil // free a buffer that grew unusually large because of a long name
	}

	var indexErr error
	err = p.node.View().LendingStore().Log(p.next, at, func(r *store.Record) bool {
		// If indexing is paused at the position limit, stop at the first later event that needs indexing. Move past
		// records that need none. Otherwise, callers that wait for us to reach the end of the log would block.
		held = r.Commit > limit && isIndexed(r)
		if held {
			at = r.Commit - 1
			return false
		}
		more = len(p.batch.Links) >= p.limit || len(p.batch.buf) >= maxLinkBytes
		if more {
			return false
		}

		indexErr = p.index(r)
		p.next = r.Position().Next()
		return indexErr == nil
	})
	if err := cmp.Or(err, indexErr); err != nil {
		return more, err
	}

	if len(p.batch.Links) > 0 {
		bookmarks := p.addBookmarks(!more && !held)
		if err := p.write(); err != nil {
			p.next = from
			return more, err
		}
		p.bookmarks = bookmarks
	}
	p.indexedTo(at, !more, held)
	return more, nil
}

// write sends the batch to the writer and waits for the commit.
func (p *Projector) write() error {
	p.node.WriteLinks(&p.batch.LinkBatch, &p.batch)
	select {
	case <-p.batch.done:
		if p.batch.failed {
			return core.ErrNotStored
		}
		return nil
	case <-p.node.Stop:
		return core.ErrClosed
	}
}

// retryDelay is how long the projector waits before retrying a failed write or checking for leadership again.
const retryDelay = time.Second

func (p *Projector) waitBeforeRetry() error {
	select {
	case <-time.After(retryDelay):
		return nil
	case <-p.node.Stop:
		return core.ErrClosed
	}
}

// indexedTo records that a batch is done: it updates each projection's statistics and wakes the callers of Wait. The
// batch aimed to reach the commit position "at", and "all" says whether it did. "held" means that this position is
// where indexing is paused, and not the end of the log.
func (p *Projector) indexedTo(at int64, all, held bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i := range p.switches {
		s := &p.switches[i]
		s.events += p.seen[i]
		switch {
		case s.running && all && !held:
			s.position = max(s.position, at)
		case s.running:
			s.position = max(s.position, p.next.Commit)
		}
	}

	if all && !p.switchesChanged && at > p.indexed {
		p.indexed = at
		close(p.changed)
		p.changed = make(chan struct{})
	}
}

// Wait blocks until all events that were committed before the call have been indexed.
func (p *Projector) Wait(ctx context.Context) error {
	for at := p.node.Store.Tip().Commit; ; {
		p.mu.Lock()
		indexed, changed := p.indexed, p.changed
		p.mu.Unlock()
		if indexed >= at {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.node.Stop:
			return core.ErrClosed
		}
	}
}

// indexNames caches the names of index streams, such as $ce-orders, to avoid allocating a string for every link.
type indexNames [len(projections)]map[string]string

// maxIndexNames limits how many stream names are cached per projection. A full cache is cleared.
const maxIndexNames = 10_000

func (n *indexNames) of(p id, name string) string {
	stream, ok := n[p][name]
	if !ok {
		if n[p] == nil || len(n[p]) >= maxIndexNames {
			n[p] = make(map[string]string)
		}
		name = strings.Clone(name)
		stream = projections[p].prefix + name
		n[p][name] = stream
	}
	return stream
}
