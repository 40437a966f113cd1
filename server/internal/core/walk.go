package core

import (
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// GRPCReader returns a reader of the committed log that follows the version rules for gRPC requests.
func (n *Node) GRPCReader(u *access.User) Reader {
	r := n.Reader(u)
	r.dialect = n.GRPCRules
	return r
}

// WalkStreamPage reads a page of a stream, and calls take for each record until take returns false. take must not keep
// the record. Links are not resolved.
func (r *Reader) WalkStreamPage(m *messages.StreamRead, take func(*store.Record) bool) messages.StreamPage {
	return r.streamPage(m, &pageReader{Reader: *r, last: -1, lent: true, take: func(e *store.Record, _, _ []byte) bool { return take(e) }})
}

// FirstOfAll returns the position of the first event that a read of the log would return. If there is none, the page
// says whether the read has failed.
func (r *Reader) FirstOfAll(from store.Position, backward bool) (at store.Position, found bool, page messages.AllPage) {
	m := messages.AllRead{Commit: from.Commit, Prepare: from.Prepare, Count: 1, Backward: backward}
	a := allReader{Reader: *r, take: func(*store.Record, []byte, []byte) bool { return false }}
	a.start(&m)
	a.run(&m)
	return a.last, a.left == 0 && a.page.Result == messages.ReadAllSuccess, a.page
}

// FirstReadable returns the number of a stream's first event that is neither truncated nor expired. If there is none,
// it returns the number that the next event will get.
func (r *Reader) FirstReadable(stream string, info *StreamInfo) (int64, error) {
	switch {
	case !info.Exists():
		return info.Last + 1, nil
	case info.maxAge == 0:
		return min(info.Min, info.Last+1), nil
	}
	return (&pageReader{Reader: *r}).firstUnexpired(stream, info, info.Min)
}

// Deliverable returns an event as a client gets it, and whether the user may read it. follow says whether links are
// resolved, live whether a subscription has caught up.
func (r *Reader) Deliverable(e *store.Record, follow, live bool) (out Resolved, allowed bool, err error) {
	if live {
		out, err = r.EventForSubscription(e, follow, false)
	} else {
		out, err = r.EventFor(e, follow, false)
	}
	return out, r.mayFollow(&out), err
}
