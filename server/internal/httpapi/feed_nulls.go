package httpapi

import "github.com/goeventstore/eventstore/server/internal/core"

// complete sets the missing fields of a feed to JSON null, if the emulated version writes nulls instead of omitting
// fields. It modifies and returns f.
func (c *call) complete(f *feed) *feed {
	c.orNull(&f.Stream, &f.Self, &f.ETag)
	c.completeLinks(f.Links)
	for i := range f.Entries {
		c.completeEntry(&f.Entries[i])
	}
	return f
}

func (c *call) completeEntry(e *feedEntry) *feedEntry {
	c.orNull(&e.Retries, &e.Content)
	if r := e.richEntry; r != nil {
		c.orNull(&r.Data, &r.Metadata, &r.LinkMetadata)
		if c.since(core.Generation2310) {
			r.IsRedacted = false // this server cannot redact events
		}
	}
	c.completeLinks(e.Links)
	return e
}

func (c *call) completeLinks(links []feedLink) {
	for i := range links {
		c.orNull(&links[i].Type)
	}
}

func (c *call) orNull(values ...*any) {
	for _, v := range values {
		if *v == nil {
			*v = c.null
		}
	}
}
