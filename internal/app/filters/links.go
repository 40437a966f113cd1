package filters

import (
	"bytes"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
)

// systemLinks are the beginnings of the names of the streams to which system projections write links.
var systemLinks = []string{"$ce-", "$et-", "$bc-", "$streams"}

// Unresolve turns a system projection's link in $all into the plain record that RawLinks gives, because the consumer gets
// its target too. The link stays resolved if the filter, which may be nil, names its kind of stream or the type of links.
func Unresolve(f *eventstore.Filter, e *eventstore.ResolvedEvent) {
	if !e.All || e.Link == nil || !bytes.HasPrefix(e.Link.Metadata, []byte(`{"$v":"`)) { // an application has written it
		return
	}
	for _, prefix := range systemLinks {
		if strings.HasPrefix(e.Link.Stream, prefix) && !names(f, strings.TrimSuffix(prefix, "-")) {
			e.Event, e.Link = e.Link, nil
			return
		}
	}
}

// names reports whether a prefix or the pattern of a filter contains the name of a stream or the type of links.
func names(f *eventstore.Filter, stream string) bool {
	if f == nil || f.IsZero() {
		return false
	}
	m, _ := f.Message()
	return slices.ContainsFunc(m.GetData(), func(text string) bool { return strings.Contains(text, stream) || strings.Contains(text, "$>") })
}
