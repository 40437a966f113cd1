package engine

import (
	"context"
	"errors"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/panics"
	"github.com/goeventstore/eventstore/internal/client/paging"
)

type pager = paging.Pager[eventstore.Checkpoint, eventstore.Page]

// pagerOf returns what reads the pages after the first one. A storage that wraps a Server must see each page, so it counts as
// any other storage.
func pagerOf(storage Storage, stream string, first *eventstore.Page, until int64) pager {
	inner := storage
	if s, ok := storage.(*Streams); ok {
		inner = s.storage
	}
	if s, ok := inner.(interface{ server() Server }); ok {
		next, _ := first.Next.Number()
		return serverPager{s.server().Client.Pager(stream, max(min(first.Last, until)-next+1, 1), s.server().Calls)}
	}
	return &storagePager{storage: storage, stream: stream, count: paging.After(PageSize, first.NextCount)}
}

func (s Server) server() Server { return s }

// serverPager returns an empty page for a stream that was deleted during the read, as Server.ReadPage does.
type serverPager struct{ pager }

func (p serverPager) Read(ctx context.Context, from eventstore.Checkpoint) (eventstore.Page, error) {
	page, err := p.pager.Read(ctx, from)
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		page.End, err = true, nil
	}
	return page, err
}

type storagePager struct {
	storage Storage
	stream  string
	count   int
}

func (p *storagePager) Read(ctx context.Context, from eventstore.Checkpoint) (eventstore.Page, error) {
	number, _ := from.Number()
	page, err := p.storage.ReadPage(ctx, p.stream, number, p.count)
	p.count = paging.After(p.count, page.NextCount)
	return page, err
}

func (*storagePager) Close() {}

// pagesFrom returns a page and those after it, up to the one with the event until. It gets the next page while the caller works
// with the current one.
func pagesFrom(ctx context.Context, storage Storage, stream string, first eventstore.Page, until int64) iter.Seq2[eventstore.Page, error] {
	isLast := func(page *eventstore.Page) bool {
		return page.End || len(page.Events) > 0 && page.Events[len(page.Events)-1].Original().Number >= until
	}
	return func(yield func(eventstore.Page, error) bool) {
		if isLast(&first) {
			yield(first, nil)
			return
		}
		pages := pagerOf(storage, stream, &first, until)
		defer pages.Close()
		page, err := first, error(nil)
		for more := true; err == nil && !isLast(&page); {
			if page, err = readWhile(ctx, pages, page.Next, func() bool { more = yield(page, nil); return more }); !more {
				return
			}
		}
		yield(page, err)
	}
}

// readWhile reads a page while work runs, and stops if work returns false or panics. A panic of the storage reaches the caller.
func readWhile(ctx context.Context, pages pager, from eventstore.Checkpoint, work func() bool) (eventstore.Page, error) {
	ctx, cancel := context.WithCancel(ctx)
	var read struct {
		page eventstore.Page
		err  error
		end  panics.Relay
	}
	done := make(chan struct{}) // closed by the goroutine
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		read.end.Run(func() { read.page, read.err = pages.Read(ctx, from) })
	}()
	if !work() {
		cancel()
	}
	<-done
	read.end.Raise()
	return read.page, read.err
}
