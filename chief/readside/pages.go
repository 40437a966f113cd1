package readside

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/consumer"
)

// pages keeps the last pages of stored events that a shard of this process has read, so that the other shards need not read
// them too. No shard waits for the handler of another one: a shard whose page is not kept any more reads it again.
//
// A server ends the connection if more than 10 MiB wait to be sent, and three events can have so much. So the shards read one
// after the other, and they read short pages for some time after a page has ended with the connection.
type pages struct {
	client *eventstore.Client

	turn    chan struct{} // has a value while a shard reads events, and guards the next two fields
	lost    time.Time     // when the last page has ended with the connection
	largest int           // the bytes of the largest event that was read since then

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
	pageBytes = 4 << 20     // of a page after a lost connection

	// These are added to the data, so that small events and empty pages are limited too.
	bytesPerEvent = 300
	bytesPerPage  = 32 << 10
)

// get is a consumer.Pages.
func (p *pages) get(ctx context.Context, from eventstore.Checkpoint, read consumer.ReadPage) (got eventstore.Page, err error) {
	got, ok := p.find(from)
	if ok {
		return got, nil
	}
	err = p.inTurn(ctx, func() (err error) {
		if got, ok = p.find(from); ok {
			return nil
		}
		if got, err = p.readUntilLoss(ctx, from, read); errors.Is(err, errPageLost) {
			got, err = p.readAndKeep(ctx, from, read, 1)
			p.lost = time.Now()
		}
		return err
	})
	return got, err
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

// most returns how many events the next page may have. The first pages after a loss find out how large the events are.
func (p *pages) most() int {
	switch since := time.Since(p.lost); {
	case since < time.Second:
		return 1
	case since < time.Minute:
		return max(pageBytes/(p.largest+bytesPerEvent), 1)
	default:
		p.largest = 0
		return eventstore.MaxPageSize
	}
}

var errPageLost = errors.New("the connection was lost before the page arrived")

// readUntilLoss gives up when the connection is lost. The client would ask again for almost as many events, and lose the next
// connections too.
func (p *pages) readUntilLoss(ctx context.Context, from eventstore.Checkpoint, read consumer.ReadPage) (eventstore.Page, error) {
	attempt, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	connection := connectionOf(p.client)
	watching.Go(func() {
		for range p.client.Watch(attempt) {
			if connectionOf(p.client) != connection {
				cancel()
			}
		}
	})
	got, err := p.readAndKeep(attempt, from, read, p.most())
	if err != nil && connectionOf(p.client) != connection {
		err = errPageLost
	}
	return got, err
}

// find returns the rest of a page that has the checkpoint.
func (p *pages) find(from eventstore.Checkpoint) (eventstore.Page, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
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

func (p *pages) readAndKeep(ctx context.Context, from eventstore.Checkpoint, read consumer.ReadPage, most int) (eventstore.Page, error) {
	connection := connectionOf(p.client)
	got, err := read(ctx, most)
	if err != nil || got.End && len(got.Events) == 0 {
		return got, err
	}
	k := &page{Page: got, from: from, connection: connection, bytes: bytesPerPage, used: time.Now()}
	for i, e := range got.Events {
		got.Events[i] = e.Clone() // without the memory of events that the client has filtered out
		o := e.Original()
		p.largest = max(p.largest, len(o.Data))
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
