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

// filters holds the flags that filter events by type or stream.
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

// filter builds an event filter from the flags. It returns the zero Filter if none is set.
func (f *filters) filter() eventstore.Filter {
	switch {
	case len(f.FilterType) > 0:
		return eventstore.EventTypePrefix(f.FilterType...)
	case len(f.FilterStream) > 0:
		return eventstore.StreamPrefix(f.FilterStream...)
	}
	return eventstore.Filter{}
}

// view holds the flags that read and tail share.
type view struct {
	filters `embed:""`

	NoLinks  bool `help:"Skip links, such as those that projections write."`
	NoSystem bool `help:"Skip events whose type or stream starts with $$: system events, metadata and, in $$all, links."`

	output `embed:""`
}

// source says which events the "read" and "tail" commands print: a stream, and the filters to apply to it.
type source struct {
	stream string
	where  eventstore.Filter // server-side filter, only for $all; may be zero
	local  eventstore.Filter // client-side filter; may be zero

	noLinks, noSystem bool
}

// source turns a stream name and the filter flags into a description of what to read. The name may also be one of the
// server's secondary indexes ($idx-...). The server offers those only as a filter on $all.
func (v *view) source(stream string) source {
	s := source{stream: stream, local: v.filter(), noLinks: v.NoLinks, noSystem: v.NoSystem}
	switch {
	case index.IsName(stream):
		s.stream = eventstore.AllStreams
		s.where = eventstore.StreamPrefix(stream)
	case stream != eventstore.AllStreams:
	case s.local.IsZero() && v.NoSystem: // filtering on the server saves traffic
		s.where = eventstore.ExcludeSystemEvents()
	default:
		s.where = s.local
		s.local = eventstore.Filter{}
	}
	return s
}

// dropsLinks reports whether we read $all and will print no link events. We then do not ask the server to resolve
// links, which can fail. Servers up to 5.0 reject a whole page if the user may not read one link's target.
func (s source) dropsLinks() bool {
	return s.stream == eventstore.AllStreams && (s.noLinks || s.noSystem)
}

// matches reports whether e passes the client-side filters.
func (s source) matches(e *eventstore.ResolvedEvent) bool {
	isRawLink := e.All && e.Original().Type == "$>"
	isLink := e.Link != nil || isRawLink
	if s.noLinks && isLink {
		return false
	}

	// For --no-system, judge a link by the event that it points to, except in $all. Links are system events themselves,
	// so a stream of links such as $ce-account would otherwise appear empty.
	subject := printedEvent(e)
	if e.All {
		subject = e.Original()
	}
	isSystem := strings.HasPrefix(subject.Type, "$") || strings.HasPrefix(subject.Stream, "$")
	if s.noSystem && isSystem {
		return false
	}

	return s.local.IsZero() || s.local.Match(printedEvent(e))
}

// events reads up to count events that pass the filters. A count of 0 means no limit.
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
			if err == nil && !s.matches(&e) {
				continue
			}
			left--
			if !yield(e, err) || left == 0 {
				return
			}
		}
	}
}
