package eventstore

import (
	"regexp"
	"strings"

	"github.com/goeventstore/eventstore/messages/pb"
)

// Filter selects events of AllStreams by the names of their streams or by their types. A link is selected by its own
// stream and type, not by those of its target. A Filter is a ReadOption.
//
// Servers from 20.6 on apply the filter. Older servers send all events, and the client applies the filter. Over gRPC, the
// client also filters the forward reads of servers before 23.10. The result is the same.
//
// Prefer prefixes, which are faster. The servers compile a regular expression with .NET and the client with RE2, so use
// only syntax that means the same in both.
type Filter struct {
	byType   bool
	prefixes *[]string // a pointer, so that programs can compare persistent.Settings with ==
	pattern  *regexp.Regexp
	err      error
}

// StreamPrefix selects the events of streams whose names begin with one of the prefixes.
func StreamPrefix(prefixes ...string) Filter { return prefixFilter(false, prefixes) }

// EventTypePrefix selects events whose types begin with one of the prefixes.
func EventTypePrefix(prefixes ...string) Filter { return prefixFilter(true, prefixes) }

// StreamRegexp selects the events of streams whose names contain a match of the pattern. To match the whole name, use ^
// and $.
func StreamRegexp(pattern string) Filter { return regexpFilter(false, pattern) }

// EventTypeRegexp selects events whose types contain a match of the pattern. To match the whole type, use ^ and $.
func EventTypeRegexp(pattern string) Filter { return regexpFilter(true, pattern) }

// ExcludeSystemEvents selects events whose types do not begin with $. This leaves out metadata, links, tombstones and
// statistics.
func ExcludeSystemEvents() Filter { return EventTypeRegexp(`^[^\$]`) }

func prefixFilter(byType bool, prefixes []string) Filter {
	f := Filter{byType: byType, prefixes: &prefixes}
	if len(prefixes) == 0 {
		f.err = argument("the filter has no prefix; to read all events, leave the filter out")
	}
	return f
}

func regexpFilter(byType bool, pattern string) Filter {
	compiled, err := regexp.Compile(pattern)
	f := Filter{byType: byType, pattern: compiled}
	if err != nil {
		f.err = argument("filter: %w", err)
	}
	return f
}

func (f Filter) applyRead(o *readOptions) {
	o.filter = &f
	if err := f.check(); err != nil {
		o.err = err
	}
}

func (f *Filter) check() error {
	if f.IsZero() {
		return argument("the Filter is empty: make it with StreamPrefix, EventTypePrefix, StreamRegexp, EventTypeRegexp or ExcludeSystemEvents")
	}
	return f.err
}

// IsZero reports whether the filter is the zero value, which reads reject.
func (f Filter) IsZero() bool { return f.err == nil && f.pattern == nil && f.prefixes == nil }

// Match reports whether the filter selects an event.
func (f Filter) Match(e *Event) bool {
	name := e.Stream
	if f.byType {
		name = e.Type
	}
	if f.pattern != nil {
		return f.pattern.MatchString(name)
	}
	for _, prefix := range f.prefixList() {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

func (f *Filter) prefixList() []string {
	if f.prefixes == nil {
		return nil
	}
	return *f.prefixes
}

// Message returns the filter in the form that servers expect, or an error if the filter is not valid.
func (f *Filter) Message() (*pb.Filter, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	return f.message(), nil
}

func (f *Filter) message() *pb.Filter {
	m := &pb.Filter{Context: pb.Filter_StreamId.Enum(), Type: pb.Filter_Prefix.Enum(), Data: f.prefixList()}
	if f.byType {
		m.Context = pb.Filter_EventType.Enum()
	}
	if f.pattern != nil {
		m.Type, m.Data = pb.Filter_Regex.Enum(), []string{f.pattern.String()}
	}
	return m
}
