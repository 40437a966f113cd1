package readside

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
)

// pages keeps the last pages of stored events that a shard of this process has read, so that the other shards need not read
// them too. No shard waits for the handler of another one: a shard whose page is not kept any more reads it again.
type pages struct {
	client *eventstore.Client

	mu      sync.Mutex                              // guards the fields below
	kept    []*page                                 // the one that was used last is at the end
	bytes   int                                     // of kept
	reading map[eventstore.Checkpoint]chan struct{} // the reads in progress; each closes its channel when it ends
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

// get is a consumer.Pages.
func (p *pages) get(ctx context.Context, from eventstore.Checkpoint, read func() (eventstore.Page, error)) (eventstore.Page, error) {
	for waitedOn := int64(-1); ; {
		connection := connectionOf(p.client)
		p.mu.Lock()
		found, ok := p.find(from)
		other, isRead := p.reading[from]
		if !ok && !isRead {
			p.reading[from] = make(chan struct{})
		}
		p.mu.Unlock()
		switch {
		case ok:
			return found, nil
		case !isRead:
			defer p.endRead(from)
			return p.readAndKeep(from, read)
		case connection == waitedOn: // the other read has found nothing, as at the end of the log
			return p.readAndKeep(from, read)
		}
		waitedOn = connection
		select {
		case <-other:
		case <-ctx.Done():
			return eventstore.Page{}, ctx.Err()
		}
	}
}

func (p *pages) endRead(from eventstore.Checkpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.reading[from])
	delete(p.reading, from)
}

// find returns the rest of a page that has the checkpoint. p.mu must be locked.
func (p *pages) find(from eventstore.Checkpoint) (eventstore.Page, bool) {
	connection := connectionOf(p.client)
	for i, k := range slices.Backward(p.kept) {
		if k.connection != connection || isBefore(from, k.from) || !isBefore(from, k.Next) {
			continue
		}
		k.used = time.Now()
		p.kept = append(slices.Delete(p.kept, i, i+1), k)
		rest := k.Page
		rest.Events = slices.DeleteFunc(slices.Clone(k.Events), func(e eventstore.ResolvedEvent) bool {
			return !isBefore(from, e.Checkpoint())
		})
		return rest, true
	}
	return eventstore.Page{}, false
}

func (p *pages) readAndKeep(from eventstore.Checkpoint, read func() (eventstore.Page, error)) (eventstore.Page, error) {
	connection := connectionOf(p.client)
	got, err := read()
	if err != nil || got.End && len(got.Events) == 0 {
		return got, err
	}
	k := &page{Page: got, from: from, connection: connection, bytes: bytesPerPage, used: time.Now()}
	for i, e := range got.Events {
		got.Events[i] = e.Clone() // without the memory of events that the client has filtered out
		o := e.Original()
		k.bytes += bytesPerEvent + len(o.Stream) + len(o.Type) + len(o.Data) + len(o.Metadata)
		if e.Link != nil && e.Event != nil {
			k.bytes += len(e.Event.Data) + len(e.Event.Metadata)
		}
	}
	k.Events, k.End = slices.Clone(got.Events), false
	p.mu.Lock()
	p.kept, p.bytes = append(p.kept, k), p.bytes+k.bytes
	p.mu.Unlock()
	p.trim()
	return got, nil
}

// trim drops the pages that exceed keptBytes or keptTime.
func (p *pages) trim() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.kept) > 0 && (p.bytes > keptBytes || time.Since(p.kept[0].used) > keptTime) {
		p.bytes -= p.kept[0].bytes
		p.kept = slices.Delete(p.kept, 0, 1)
	}
}
