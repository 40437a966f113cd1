package readside

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// pages keeps the last pages of stored events that a shard of this process has read, so that the other shards need not read
// them too. No shard waits for the handler of another one: a shard whose page is not kept any more reads it again.
type pages struct {
	client *eventstore.Client

	turn  chan struct{} // has a value while a shard reads events, and guards the next two fields
	pager sharedpages.Pager
	read  time.Time // when pager was last used

	mu    sync.Mutex // guards the fields below
	kept  []*page    // the one that was used last is at the end
	bytes int        // of kept
}

// page has all events of the service from a checkpoint up to Next.
type page struct {
	eventstore.Page
	from       eventstore.Checkpoint
	connection int64 // from which it came. After a new one, the server may have other events
	bytes      int
	used       time.Time
}

const (
	keptBytes = 32 << 20
	keptTime  = time.Minute // after the last use

	// These are added to the data, so that small events and empty pages are limited too.
	bytesPerEvent = 300
	bytesPerPage  = 32 << 10
)

func newPages(client *eventstore.Client, filter eventstore.Filter) *pages {
	return &pages{client: client, turn: make(chan struct{}, 1), pager: client.Pager(eventstore.AllStreams, 0, filter)}
}

// Read implements sharedpages.Pager.
func (p *pages) Read(ctx context.Context, from eventstore.Checkpoint) (got eventstore.Page, err error) {
	got, ok := p.find(from)
	if ok {
		return got, nil
	}
	err = p.inTurn(ctx, func() (err error) {
		if got, ok = p.find(from); !ok {
			got, err = p.readAndKeep(ctx, from)
		}
		return err
	})
	return got, err
}

// Close implements sharedpages.Pager. It does nothing while a shard reads.
func (p *pages) Close() { p.closeUnusedFor(0) }

func (p *pages) closeUnusedFor(d time.Duration) {
	select {
	case p.turn <- struct{}{}:
		if time.Since(p.read) >= d {
			p.pager.Close()
		}
		<-p.turn
	default:
	}
}

// inTurn calls a function that reads events, as soon as no other shard does.
func (p *pages) inTurn(ctx context.Context, read func() error) error {
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
		return read()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// find returns the rest of a page that has the checkpoint.
func (p *pages) find(from eventstore.Checkpoint) (eventstore.Page, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	connection := connectionOf(p.client)
	for i, k := range slices.Backward(p.kept) {
		if k.connection != connection || ordering.Before(from, k.from) || !ordering.Before(from, k.Next) {
			continue
		}
		k.used = time.Now()
		p.kept = append(slices.Delete(p.kept, i, i+1), k)
		rest := k.Page
		rest.Events = slices.DeleteFunc(slices.Clone(k.Events), func(e eventstore.ResolvedEvent) bool {
			return !ordering.Before(from, e.Checkpoint())
		})
		return rest, true
	}
	return eventstore.Page{}, false
}

// readAndKeep is called in a turn.
func (p *pages) readAndKeep(ctx context.Context, from eventstore.Checkpoint) (eventstore.Page, error) {
	connection := connectionOf(p.client)
	got, err := p.pager.Read(ctx, from)
	if p.read = time.Now(); err == nil && got.End && len(got.Events) == 0 {
		// The pager may have read ahead for another shard, before this one subscribed. After an end, it reads anew.
		if got, err = p.pager.Read(ctx, from); got.End && len(got.Events) == 0 {
			return got, err
		}
	}
	if err != nil {
		return got, err
	}
	got.End = false
	k := &page{Page: got, from: from, connection: connection, bytes: bytesPerPage, used: time.Now()}
	for i, e := range got.Events {
		got.Events[i] = e.Clone() // without the memory of events that the client has filtered out
		o := e.Original()
		k.bytes += bytesPerEvent + len(o.Stream) + len(o.Type) + len(o.Data) + len(o.Metadata)
		if e.Link != nil && e.Event != nil {
			k.bytes += len(e.Event.Data) + len(e.Event.Metadata)
		}
	}
	k.Events = slices.Clone(got.Events)
	p.mu.Lock()
	p.kept, p.bytes = append(p.kept, k), p.bytes+k.bytes
	p.mu.Unlock()
	p.trim()
	return got, nil
}

// trim drops the pages that exceed keptBytes or keptTime.
func (p *pages) trim() {
	p.closeUnusedFor(keptTime)
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.kept) > 0 && (p.bytes > keptBytes || time.Since(p.kept[0].used) > keptTime) {
		p.bytes -= p.kept[0].bytes
		p.kept = slices.Delete(p.kept, 0, 1)
	}
}
