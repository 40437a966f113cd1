package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// filters has the flags that select events.
type filters struct {
	FilterType   []string `placeholder:"PREFIX" help:"Print only events whose type starts with PREFIX. Can be repeated."`
	FilterStream []string `placeholder:"PREFIX" help:"Print only events whose stream starts with PREFIX. Requires '$$all'. Can be repeated."`
}

func (f *filters) checkFilters(stream string) error {
	switch {
	case len(f.FilterType) > 0 && len(f.FilterStream) > 0:
		return errors.New("--filter-type and --filter-stream cannot be used together")
	case len(f.FilterStream) > 0 && stream != eventstore.AllStreams:
		return fmt.Errorf("--filter-stream requires the stream %s, got %s", eventstore.AllStreams, stream)
	}
	return nil
}

// filter returns the filter of the flags. It is zero without them.
func (f *filters) filter() eventstore.Filter {
	switch {
	case len(f.FilterType) > 0:
		return eventstore.EventTypePrefix(f.FilterType...)
	case len(f.FilterStream) > 0:
		return eventstore.StreamPrefix(f.FilterStream...)
	}
	return eventstore.Filter{}
}

// view has the flags that read and tail share.
type view struct {
	filters `embed:""`

	NoLinks  bool `help:"Skip links, such as those that projections write."`
	NoSystem bool `help:"Skip events whose type or stream starts with $$: system events, metadata and, in $$all, links."`

	output `embed:""`
}

// source is what a command reads.
type source struct {
	stream string
	where  eventstore.Filter // what a server can apply, to $all only; may be zero
	local  eventstore.Filter // what the command applies; may be zero

	noLinks, noSystem bool
}

// source returns what the flags select from a stream. The name of an index stands for $all with this index as its filter.
func (v *view) source(stream string) source {
	s := source{stream: stream, local: v.filter(), noLinks: v.NoLinks, noSystem: v.NoSystem}
	switch {
	case index.IsName(stream):
		s.stream, s.where = eventstore.AllStreams, eventstore.StreamPrefix(stream)
	case stream != eventstore.AllStreams:
	case s.local.IsZero() && v.NoSystem: // the server then sends less
		s.where = eventstore.ExcludeSystemEvents()
	default:
		s.where, s.local = s.local, eventstore.Filter{}
	}
	return s
}

// dropsLinks reports whether no link is printed, so that none has to be resolved. Servers up to 5.0 refuse a page of $all if the
// user may not read the target of one link.
func (s source) dropsLinks() bool {
	return s.stream == eventstore.AllStreams && (s.noLinks || s.noSystem)
}

func (s source) picks(e *eventstore.ResolvedEvent) bool {
	isRawLink := e.All && e.Original().Type == "$>"
	isLink := e.Link != nil || isRawLink
	if s.noLinks && isLink {
		return false
	}
	judged := printedEvent(e) // so that a stream such as $ce-account keeps its events
	if e.All {
		judged = e.Original()
	}
	if s.noSystem && (strings.HasPrefix(judged.Type, "$") || strings.HasPrefix(judged.Stream, "$")) {
		return false
	}
	return s.local.IsZero() || s.local.Match(printedEvent(e))
}

// events reads at most count events. A count of 0 is no limit.
func (s source) events(
	ctx context.Context, c *eventstore.Client, from eventstore.Checkpoint, count int64, opts ...eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	if !s.where.IsZero() {
		opts = append(opts, s.where)
	}
	if s.dropsLinks() {
		opts = append(opts, eventstore.RawLinks())
	}
	if s.local.IsZero() && !s.noLinks && !s.noSystem {
		if count > 0 {
			opts = append(opts, eventstore.Limit(count))
		}
		return c.ReadStream(ctx, s.stream, from, opts...)
	}
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		left := count
		for e, err := range c.ReadStream(ctx, s.stream, from, opts...) {
			if err == nil && !s.picks(&e) {
				continue
			}
			if left--; !yield(e, err) || left == 0 {
				return
			}
		}
	}
}
