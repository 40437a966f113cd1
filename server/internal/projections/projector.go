package projections

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Projector writes the index streams of the system projections. It reads the log, makes the links for each event, and
// sends them to the writer in batches. Events that are not indexed yet stay in the log, so that a late projector uses
// no memory, and the writer never waits for it.
//
// All links of an event are committed together, in the order of the log. So the metadata of the last link say where to
// continue, see resume. Only a projection that was stopped stores its position, see bookmark.
type Projector struct {
	node  *core.Node
	limit int            // the number of links in a batch
	next  store.Position // the position of the next record
	batch pendingBatch
	names indexNames
	seen  [projectionsCount]int64 // how many events each projection has seen in the current batch

	bookmarks [projectionsCount]bookmark // as they are stored

	holds store.Holds

	// wake tells the projector that the log has new events. Senders do not block, and nobody closes it.
	wake chan struct{}

	mu              sync.Mutex
	indexed         int64         // all events up to this position have their links
	changed         chan struct{} // closed and replaced when indexed has changed
	switches        [projectionsCount]switchState
	switchesChanged bool // a projection was switched or reset since applySwitches
}

// Limits of a batch. The writer needs some milliseconds for a full one, and never has more than one.
const (
	maxLinks     = 4096
	maxLinkBytes = 1 << 20
)

// pendingBatch is a batch of links that is sent to the writer. Its buffers are reused.
type pendingBatch struct {
	core.LinkBatch
	buf    []byte        // the memory that the links refer to
	done   chan struct{} // receives a value when the writer has replied
	failed bool          // the batch was not committed; valid after done
}

// Reply implements core.Requester.
func (b *pendingBatch) Reply(_ *core.Origin, c *core.Outcome) {
	b.failed = c.Failed()
	core.Signal(b.done)
}

func (b *pendingBatch) Flush()           {}
func (b *pendingBatch) BodyReleased(int) {}

// New returns a projector for the log of a node. Run starts it.
func New(n *core.Node) *Projector {
	p := &Projector{
		node: n, limit: maxLinks, wake: make(chan struct{}, 1), indexed: -1, changed: make(chan struct{}),
		batch: pendingBatch{done: make(chan struct{}, 1)},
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
		p.switchesChanged, p.indexed = true, -1 // Wait has to wait until the projection has caught up
		p.mu.Unlock()
	}
	core.Signal(p.wake)
}

// Hold keeps the events that are committed from now on without links, until release is called.
func (p *Projector) Hold() (release func()) {
	end := p.holds.Add(p.node.Store)
	return func() {
		end()
		core.Signal(p.wake)
	}
}

// Run writes links until the server is closed.
func (p *Projector) Run() {
	err := p.begin()
	for more := true; err == nil; {
		if !more {
			select {
			case <-p.wake:
			case <-p.node.Stop:
				return
			}
		}
		if more, err = p.step(); errors.Is(err, core.ErrNotStored) {
			if more, err = true, p.pause(); err == nil && p.node.InCluster() {
				err = p.begin()
			}
		}
	}
	if !errors.Is(err, core.ErrClosed) {
		p.node.Log.LogAttrs(context.Background(), slog.LevelError, "system projections failed", slog.Any("err", err))
	}
}

// begin finds the position to continue from. In a cluster it first waits until this node is the leader.
func (p *Projector) begin() error {
	if p.node.InCluster() {
		for p.batch.Term = p.node.Leadership(); p.batch.Term == 0; p.batch.Term = p.node.Leadership() {
			if err := p.pause(); err != nil {
				return err
			}
		}
	}
	return p.resume()
}

// step writes the links for one batch of records, and reports whether there are more records. A hold stops it only at
// a record that would be indexed, so that Wait does not wait for the links of earlier events to be released.
func (p *Projector) step() (more bool, err error) {
	if err := p.applySwitches(); err != nil {
		return false, err
	}
	from := p.next
	at := p.node.Store.Tip().Commit
	limit, held := p.holds.Limit(), false
	p.seen = [projectionsCount]int64{}
	p.batch.Links, p.batch.buf = p.batch.Links[:0], p.batch.buf[:0]
	if cap(p.batch.buf) > 2*maxLinkBytes {
		p.batch.buf = nil // do not keep a buffer that a long name has made large
	}
	var failed error
	err = p.node.View().LendingStore().Log(p.next, at, func(r *store.Record) bool {
		if held = r.Commit > limit && isIndexed(r); held {
			at = r.Commit - 1
			return false
		}
		if more = len(p.batch.Links) >= p.limit || len(p.batch.buf) >= maxLinkBytes; more {
			return false
		}
		failed = p.index(r)
		p.next = r.Position().Next()
		return failed == nil
	})
	if err == nil {
		err = failed
	}
	if err == nil && len(p.batch.Links) > 0 {
		bookmarks := p.addBookmarks(!more && !held)
		if err = p.write(); err != nil {
			p.next = from
		} else {
			p.bookmarks = bookmarks
		}
	}
	if err == nil {
		p.indexedTo(at, !more, held)
	}
	return more, err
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

// storeAgain is the pause before links are written again that could not be stored.
const storeAgain = time.Second

func (p *Projector) pause() error {
	select {
	case <-time.After(storeAgain):
		return nil
	case <-p.node.Stop:
		return core.ErrClosed
	}
}

// indexedTo records the progress. all says that the batch reached at, which is the end of the log unless the next
// event is held.
func (p *Projector) indexedTo(at int64, all, held bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.switches {
		s := &p.switches[i]
		s.events += p.seen[i]
		switch {
		case s.runs && all && !held:
			s.position = max(s.position, at)
		case s.runs:
			s.position = max(s.position, p.next.Commit)
		}
	}
	if all && !p.switchesChanged && at > p.indexed {
		p.indexed = at
		close(p.changed)
		p.changed = make(chan struct{})
	}
}

// Wait waits until all events that are committed now have their links.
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

// indexNames keeps the names of index streams, so that they are not built again for each link.
type indexNames [len(projections)]map[string]string

// maxIndexNames bounds the names of a projection. All are forgotten when there are more.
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
