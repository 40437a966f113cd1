package eventstore

import (
	"cmp"
	"context"
	"errors"

	"github.com/goeventstore/eventstore/internal/client/paging"
)

// Pager returns a reader of consecutive pages, for catching up on a stream. The argument expected is the number of
// events that the caller is likely to read, or 0 if that is unknown.
//
// It is exported for the other packages of this module and is not meant for applications, which use [Client.ReadStream]
// or [Client.ReadPage].
func (c *Client) Pager(stream string, expected int64, opts ...ReadOption) paging.Pager[Checkpoint, Page] {
	return &pager{c: c, stream: stream, expected: expected, opts: opts}
}

// pager implements paging.Pager. It returns a page that has grown in parts of the usual size.
type pager struct {
	c        *Client
	stream   string
	opts     []ReadOption
	expected int64 // less the events that were read

	r    *pageReader // nil between two reads
	next Checkpoint  // the Next of the last part
}

func (p *pager) Read(ctx context.Context, from Checkpoint) (Page, error) {
	if p.r != nil && (from != p.next || p.r.hasEvents() && p.r.memory.pages.IsStale()) {
		p.Close()
	}
	if p.r == nil {
		r, err := p.c.newPageReader(p.stream, from, p.opts)
		if err != nil {
			return Page{Last: -1}, &OpError{Op: "read", Stream: p.stream, Err: err}
		}
		if r.nothing {
			return Page{Stream: p.stream, End: true, Last: -1}, nil
		}
		r.useMemory(false, paging.CatchUp)
		p.r, p.next = r, from
	}
	page, err := p.readPart(ctx)
	switch {
	case ctx.Err() != nil && errors.Is(err, ctx.Err()): // the caller may come back for the pages that are on their way
	case err != nil || page.End:
		p.Close()
	default:
		p.next = page.Next
	}
	return page, err
}

func (p *pager) readPart(ctx context.Context) (Page, error) {
	r := p.r
	if !r.hasEvents() {
		var left int64
		if r.options.pageSize == 0 {
			left = max(p.expected, 0)
		}
		if err := r.read(ctx, left); err != nil {
			return Page{Stream: p.stream, Last: r.last}, err
		}
		r.readAhead(context.WithoutCancel(ctx), left)
		p.expected -= int64(r.memory.left)
	}
	return r.page(int(cmp.Or(r.options.pageSize, paging.UsualCount)))
}

func (p *pager) Close() {
	if p.r != nil {
		p.r.memory.release(false)
		p.r = nil
	}
}
