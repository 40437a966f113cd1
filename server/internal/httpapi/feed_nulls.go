package httpapi

import "github.com/goeventstore/eventstore/server/internal/core"

// fillNulls sets the missing fields of a feed to JSON null, if the emulated version writes nulls instead of omitting
// fields. It modifies and returns f.
func (c *call) fillNulls(f *feed) *feed {
	c.orNull(&f.Stream, &f.Self, &f.ETag)
	c.fillLinkNulls(f.Links)
	for i := range f.Entries {
		c.fillEntryNulls(&f.Entries[i])
	}
	return f
}

func (c *call) fillEntryNulls(e *feedEntry) *feedEntry {
	c.orNull(&e.Retries, &e.Content)
	if r := e.richEntry; r != nil {
		c.orNull(&r.Data, &r.Metadata, &r.LinkMetadata)
		if c.since(core.Generation2310) {
			r.IsRedacted = false // this server cannot redact events
		}
	}
	c.fillLinkNulls(e.Links)
	return e
}

func (c *call) fillLinkNulls(links []feedLink) {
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
