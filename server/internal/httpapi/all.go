package httpapi

import (
	"fmt"
	"net/http"
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// allPage replies with a page of events from $all.
func (c *call) allPage(p pageRequest) response {
	if c.media == mediaDescription {
		return c.description(access.AllStreams)
	}

	m := messages.AllRead{Commit: -1, Prepare: -1, Backward: p.backward, ResolveLinks: true}
	if !p.startsAtHead() {
		at, ok := parsePosition(p.from)
		if !ok {
			return badRequest("Invalid position argument: %s", p.from)
		}
		m.Commit = at.Commit
		m.Prepare = at.Prepare
	}

	var ok bool
	if m.Count, ok = p.size(); !ok {
		return badRequest("Invalid count argument: %s", p.count)
	}
	if _, rejection := c.requireLeader(); rejection != nil {
		return *rejection
	}

	defer c.acquireBuildSlot()()
	request := m
	r := c.node.Reader(c.user)
	page, events := r.ReadAllPage(&request)
	last := r.At
	switch {
	case page.Result == messages.ReadAllAccessDenied:
		return denied
	case page.Result != messages.ReadAllSuccess:
		return serverError(page.Error)
	case c.notModified(last):
		return response{status: http.StatusNotModified, media: mediaPlain}
	}

	header := c.revalidateHeaders(last, c.media)
	fullForwardPage := !p.backward && len(events) == int(m.Count)
	fixedBackwardPage := p.backward && m.Commit >= 0 && m.Commit <= last
	if fullForwardPage || fixedBackwardPage {
		header = c.cacheHeaders(access.AllStreams)
	}
	f := c.allFeed(&m, page, events)
	return response{status: http.StatusOK, media: c.media, header: header, body: dotnet.EncodeIndented(c.fillNulls(f))}
}

func (c *call) allFeed(m *messages.AllRead, p *messages.AllPage, events []messages.ResolvedEvent) *feed {
	self := c.url("/streams/%24all")
	count := strconv.FormatInt(int64(m.Count), 10)
	at := func(commit, prepare int64, direction string) string {
		return self + "/" + hexPosition(store.Position{Commit: commit, Prepare: prepare}) + "/" + direction + "/" + count
	}

	f := &feed{
		Title:   "All events",
		ID:      self,
		Author:  feedAuthor,
		Updated: updatedTime(events, 0),
		Entries: c.entries(events, !m.Backward),
		Links:   []feedLink{newLink(self, "self"), newLink(self+"/head/backward/"+count, "first")},
	}

	full := len(events) == int(m.Count)
	older, newer := full, true
	olderFrom, newerFrom := at(p.NextCommit, p.NextPrepare, "backward"), at(p.Commit, p.Prepare, "forward")
	if !m.Backward {
		f.Updated = updatedTime(events, len(events)-1)
		older = p.Commit != 0
		newer = full || len(events) > 0
		olderFrom = at(p.Commit, p.Prepare, "backward")
		newerFrom = at(p.NextCommit, p.NextPrepare, "forward")
	}

	if older {
		f.Links = append(f.Links, newLink(at(0, 0, "forward"), "last"), newLink(olderFrom, "next"))
	}
	if newer {
		f.Links = append(f.Links, newLink(newerFrom, "previous"))
	}
	f.Links = append(f.Links, newLink(self+"/metadata", "metadata"))
	return f
}

// hexPosition formats a log position for use in a URL path.
func hexPosition(p store.Position) string { return fmt.Sprintf("%016X%016X", p.Commit, p.Prepare) }

func parsePosition(text string) (p store.Position, ok bool) {
	const half = 16
	if len(text) != 2*half {
		return p, false
	}

	var errs [2]error
	p.Commit, errs[0] = strconv.ParseInt(text[:half], 16, 64)
	p.Prepare, errs[1] = strconv.ParseInt(text[half:], 16, 64)
	return p, errs == [2]error{} && p.Commit >= 0 && p.Prepare >= 0
}
