package subscription

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// pageSource reads the pages of a catch-up, and frees what was read ahead when the subscription ends. Any goroutine may
// call close, also during a read.
type pageSource struct {
	shared   sharedpages.Pager // if it is not nil, the pages come from there and not from own
	isClosed atomic.Bool

	mu  sync.Mutex        // held while own is in use, also during a read
	own sharedpages.Pager // nil until the first restart
}

// restart replaces the pager. That is needed after a confirmation, because no page from before it may say where the
// stream ends. Only a pager that Prefetch has started follows that rule by itself.
func (p *pageSource) restart(pager sharedpages.Pager) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.own != nil {
		p.own.Close()
	}
	p.own = pager
}

// read returns the page that begins at from. Page.Last is valid with ErrStreamNotFound too.
func (p *pageSource) read(ctx context.Context, from eventstore.Checkpoint) (eventstore.Page, error) {
	defer func() {
		if p.isClosed.Load() { // close may have found the lock taken
			p.release()
		}
	}()

	p.mu.Lock()
	defer p.mu.Unlock()

	page, err := cmp.Or(p.shared, p.own).Read(ctx, from)
	if err != nil {
		return page, err
	}

	// A stream can be truncated before an event that does not exist yet. Its new events have lower numbers than that,
	// and must be delivered.
	if next, isNumber := page.Next.Number(); isNumber && next > page.Last+1 {
		page.Next = eventstore.At(page.Last + 1)
		page.End = true
	}
	return page, nil
}

// release frees what was read ahead, which a pager does by itself only at the end of the stream. It does nothing during
// a read, instead of waiting for it, because a hook of that read may be the caller.
func (p *pageSource) release() {
	if !p.mu.TryLock() {
		return
	}
	defer p.mu.Unlock()

	if p.own != nil {
		p.own.Close()
	}
}

// close frees what was read ahead, at once or when the read in progress returns.
func (p *pageSource) close() {
	p.isClosed.Store(true)
	p.release()
}
