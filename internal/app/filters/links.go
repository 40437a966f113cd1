package filters

import (
	"bytes"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// systemLinks lists the name prefixes of the streams that the server's built-in projections fill with links to events.
var systemLinks = []string{"$ce-", "$et-", "$bc-", "$streams"}

// Unresolve turns a system projection's link in $all into the plain record that RawLinks gives, because the consumer
// gets the link's target too. The link stays resolved if f names its kind of stream, or the event type of links. f may
// be nil.
func Unresolve(f *eventstore.Filter, e *eventstore.ResolvedEvent) {
	// Go on only for a link (a pointer to another event) that the server generated. Its metadata starts with "$v".
	if !e.All || e.Link == nil || !bytes.HasPrefix(e.Link.Metadata, []byte(`{"$v":"`)) {
		return
	}

	for _, prefix := range systemLinks {
		if strings.HasPrefix(e.Link.Stream, prefix) && !asksForLinks(f, strings.TrimSuffix(prefix, "-")) {
			e.Event, e.Link = e.Link, nil
			return
		}
	}
}

// asksForLinks reports whether a filter explicitly selects links, which are events that point to other events.
func asksForLinks(f *eventstore.Filter, stream string) bool {
	if f == nil || f.IsZero() {
		return false
	}
	m, _ := private.FilterMessage(*f)
	return slices.ContainsFunc(m.GetData(), func(text string) bool {
		return strings.Contains(text, stream) || strings.Contains(text, "$>") // "$>" is the event type of every link
	})
}
