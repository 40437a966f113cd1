package history

import (
	"context"
	"errors"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/client/paging"
)

// Bound stops a loop over the pages of $all. While other clients keep writing, Page.End may never be set, so the loop
// needs a fixed end. Use a new Bound for each loop.
type Bound struct {
	Client  *eventstore.Client
	Options []eventstore.ReadOption // such as a login, but no filter
	pages   int                     // how many pages the loop has asked for so far
	end     eventstore.Checkpoint   // is the position in the log at which reading stops; zero until we look it up
}

// quietPages is how many pages we read before asking the server where the log ends. A reader that is nearly caught up
// on an idle log finishes within two pages, so it never pays for that extra request.
const quietPages = 2

// IsReached reports whether the loop has read every event that was stored before it started. Call it before each page,
// with the checkpoint at which that page starts.
func (b *Bound) IsReached(ctx context.Context, next eventstore.Checkpoint) (bool, error) {
	b.pages++
	if b.pages <= quietPages {
		return false, nil
	}

	if b.end.IsStart() {
		last, err := b.Client.LastEvent(ctx, eventstore.AllStreams, append(slices.Clip(b.Options), eventstore.RawLinks())...)
		if errors.Is(err, eventstore.ErrEventNotFound) {
			// We could not learn where the log ends, so keep reading and ask again before the next page. Server 21.6
			// gives this error when the log ends with a hidden internal record.
			return false, nil
		}
		if err != nil {
			return false, err
		}
		b.end = last.Checkpoint()
	}
	return !ordering.Before(next, b.end), nil
}

// Read returns the page at from, or an empty last page if the bound is reached.
func (b *Bound) Read(
	ctx context.Context, pages paging.Pager[eventstore.Checkpoint, eventstore.Page], from eventstore.Checkpoint,
) (eventstore.Page, error) {
	isReached, err := b.IsReached(ctx, from)
	if isReached || err != nil {
		return eventstore.Page{Next: from, End: true}, err
	}
	return pages.Read(ctx, from)
}
