package history

import (
	"context"
	"errors"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/client/paging"
)

// Bound ends a loop over the pages of $all while others keep writing, when no page may have Page.End. Each loop needs a new one.
type Bound struct {
	Client  *eventstore.Client
	Options []eventstore.ReadOption // such as a login, but no filter

	pages int
	end   eventstore.Checkpoint // after the event that was the last one during the loop; Start until that is known
}

// quietPages is how many pages a short read of a quiet log takes: one with its events, and an empty one.
const quietPages = 2

// IsReached is called before each page with the checkpoint at which it begins. It reports whether the loop has had every event that
// was stored before it began.
func (b *Bound) IsReached(ctx context.Context, next eventstore.Checkpoint) (bool, error) {
	b.pages++
	if b.pages <= quietPages {
		return false, nil
	}
	if b.end.IsStart() {
		last, err := b.Client.LastEvent(ctx, eventstore.AllStreams, append(slices.Clip(b.Options), eventstore.RawLinks())...)
		if errors.Is(err, eventstore.ErrEventNotFound) {
			return false, nil // 21.6 says that if it hides the last record, so ask again after the next page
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
