package transfer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Copying events to another server changes their positions in $all, and their numbers in $ce- and $et- streams. So a
// consumer's checkpoint from the old server (the source) must be translated for the new one (the target).
//
// The new checkpoint lies just before the first event that the consumer has not handled, so the consumer misses
// nothing. It receives an event twice only if the target stores that event after an unhandled one.
//
// [Translate] and imports do this with the type [search]. A copy between two servers uses the type [translator].

// ParseCheckpoint parses the string form of a checkpoint. A bare event number or position is taken to be that of the
// last handled event.
func ParseCheckpoint(text string) (c eventstore.Checkpoint, err error) {
	text = strings.Trim(strings.TrimSpace(text), `"`)
	err = c.UnmarshalText([]byte(text))
	if err != nil {
		err = c.UnmarshalText([]byte("after " + text))
	}
	if err != nil {
		return c, fmt.Errorf("a checkpoint must be the number or position of the last handled event, such as 41 or C:100/P:100, got %.50q", text)
	}

	state, err := checkpoints.Decode(c)
	if state.IsPartitioned() {
		return c, fmt.Errorf("the checkpoint %q is from a listener with partitions, and does not show how far all of them are; "+
			"let the listener catch up, and translate the last event of the source instead (see docs/programs/move-data.md)", text)
	}
	if state.Held.IsSet {
		return c, fmt.Errorf("the listener of the checkpoint %q holds events, which it would lose; "+
			"let it handle them first, or rebuild its read model on the target", text)
	}
	return c, err
}

// checkKind returns an error if a checkpoint has the wrong form: $all needs a position, other streams an event number.
func checkKind(stream string, at eventstore.Checkpoint) error {
	_, isPosition := at.Position()
	if !at.IsStart() && !at.IsEnd() && isPosition != (stream == eventstore.AllStreams) {
		return fmt.Errorf("%q is not a valid checkpoint for %s: $all uses positions, and other streams use event numbers", at, stream)
	}
	return nil
}

// checkEnd returns an error if a checkpoint lies beyond the end of its stream on the source server.
func checkEnd(stream string, at, end eventstore.Checkpoint) error {
	if at.Exclusive() && ordering.Before(end, at) {
		return fmt.Errorf("checkpoint %q is beyond the end of %s in the source", at, stream)
	}
	return nil
}

// endOf returns the checkpoint after the last event of a stream, or End if that event's number is unknown.
func endOf(ctx context.Context, s streamcopy.Server, stream string) (eventstore.Checkpoint, error) {
	if stream == eventstore.AllStreams {
		last, err := s.Last(ctx, stream)
		if last.Event == nil {
			return eventstore.Start, err
		}
		return last.Checkpoint(), err
	}

	page, err := s.Page(ctx, stream, eventstore.End, 1, eventstore.Backward())
	if err != nil || page.Last >= 0 {
		return eventstore.After(page.Last), err
	}

	// The stream looks empty, but its metadata may hide every event. Not every user may read the metadata.
	metadata, err := s.Last(ctx, streammeta.Prefix+stream)
	if err != nil && !transport.IsDeniedByNode(err) {
		return eventstore.Start, err
	}
	if metadata.Event == nil {
		return eventstore.Start, nil
	}
	rules := streamcopy.RulesOf(metadata.Event.Data)
	if rules.MaxAge > 0 || rules.TruncateBefore > 0 {
		return eventstore.End, nil
	}
	return eventstore.Start, nil
}

// Translation says where a reader resumes in a copy.
type Translation struct {
	// Checkpoint is before the first event that the reader has not handled.
	Checkpoint eventstore.Checkpoint
	// Repeated is the number of events and deletes after Checkpoint that the reader has already handled. It is 0 if the
	// copy has the same order as the source.
	Repeated int64
}

// Translate converts at, a reader's checkpoint in the source, to the checkpoint at which it resumes in the copy. stream
// is $all or the stream of a category or event type, such as $ce-account. selection must match the streams that were
// copied.
func Translate(ctx context.Context, to, from streamcopy.Server, selection scope.Selection, stream string, at eventstore.Checkpoint) (Translation, error) {
	switch {
	case !scope.Renumbered(stream) && scope.OfServer(stream):
		return Translation{}, fmt.Errorf("only checkpoints of $all, $ce-CATEGORY and $et-TYPE can be translated, got %q: "+
			"the target numbers this stream's events differently, so restart the reader from the beginning", stream)
	case !scope.Renumbered(stream):
		return Translation{}, fmt.Errorf("only checkpoints of $all, $ce-CATEGORY and $et-TYPE can be translated, got %q: "+
			"a copied stream keeps its event numbers", stream)
	case at.IsStart(), at.IsEnd():
		return Translation{Checkpoint: at}, nil
	}

	if err := checkKind(stream, at); err != nil {
		return Translation{}, err
	}
	end, err := endOf(ctx, from, stream)
	if err != nil {
		return Translation{}, err
	}
	if err := checkEnd(stream, at, end); err != nil {
		return Translation{}, fmt.Errorf("%w; check that it comes from this server", err)
	}

	handled, lastLink, err := readHandled(ctx, from, &selection, stream, at)
	if err != nil {
		return Translation{}, err
	}
	result, err := translateHandled(ctx, to, from, &selection, stream, handled)
	if err != nil || result.Repeated == 0 || !lastLink.hasPosition {
		return result, err
	}

	// With this result, the consumer would receive some events twice. The cause may be that the source's projection
	// left out events that the target's has. The consumer need not go back for those. So search again, and this time
	// count everything up to the consumer's position in $all as handled.
	handledInAll, _, err := readHandled(ctx, from, &selection, eventstore.AllStreams, eventstore.AfterPosition(lastLink.position))
	if errors.Is(err, eventstore.ErrAccessDenied) {
		return result, nil
	}
	if err != nil {
		return Translation{}, err
	}

	x := newSearchFor(to, &selection, stream, handled, handledInAll)
	err = x.readNew(ctx)
	return x.readers[0].result, err
}

// translateHandled finds where a consumer resumes on the target server, given the events that it has already handled.
// It waits for those events to arrive on the target, except for any that the source has deleted.
func translateHandled(ctx context.Context, to, from streamcopy.Server, selection *scope.Selection, stream string, handled *Handled) (Translation, error) {
	x := newSearchFor(to, selection, stream, handled)
	r := &x.readers[0]
	err := x.projection.retry(ctx, projectionTimeout, func() error {
		if err := x.readNew(ctx); err != nil {
			return err
		}

		missing := x.missingEvents(r)
		return streamcopy.EachIndex(ctx, len(missing), func(ctx context.Context, i int) error {
			ref := missing[i]
			if !selection.Has(ref.stream) {
				return nil
			}
			page, err := from.Page(ctx, ref.stream, eventstore.At(ref.number), 1)
			switch {
			case errors.Is(err, eventstore.ErrStreamDeleted):
				return nil
			case err == nil && len(page.Events) > 0 && page.Events[0].Event.Number == ref.number:
				return behindError(stream, ref)
			}
			return err
		})
	})
	if err != nil {
		return r.result, err
	}

	err = x.waitForOptional(ctx)
	return r.result, err
}

// readHandled returns the events that a consumer has already handled, which are those up to its checkpoint. If the
// stream consists of links to other events, lastLink identifies the event behind the last of these links.
func readHandled(
	ctx context.Context, from streamcopy.Server, selection *scope.Selection, stream string, at eventstore.Checkpoint,
) (handled *Handled, lastLink origin, err error) {
	tracker := newRefTracker(selection)
	var last entry
	_, err = newCursor(from, stream, eventstore.Start).each(ctx, func(e *entry) bool {
		ref := tracker.refOf(e)
		switch {
		case !e.isAfter(at):
			tracker.add(ref)
			last = *e
		case e.All:
			tracker.correctBy(ref)
		default:
			return false
		}
		return true
	})

	if last.Event != nil && !last.All {
		lastLink = originOf(&last.ResolvedEvent)
	}
	return &tracker.Handled, lastLink, err
}
