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
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Positions in $all and event numbers in $ce- and $et- streams differ in a copy, so a checkpoint there must be translated.
// The rule is that the translated checkpoint lies before the first event of the target that the reader has not handled.
// Nothing is skipped then, and a handled event is delivered again only if the target has it after an unhandled one.
//
// Events are matched by an eventRef, which is the same on both servers. There are two ways to apply the rule:
//
//   - A search has the set of handled events, and reads the target once. It serves [Translate] and the groups of a file.
//   - A translator reads both servers side by side, and continues in each round. It serves the groups of a server.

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

// checkKind fails for a position in a single stream, and for an event number in $all.
func checkKind(stream string, at eventstore.Checkpoint) error {
	_, isPosition := at.Position()
	if !at.IsStart() && !at.IsEnd() && isPosition != (stream == eventstore.AllStreams) {
		return fmt.Errorf("%q is not a valid checkpoint for %s: $all uses positions, and other streams use event numbers", at, stream)
	}
	return nil
}

// checkEnd fails if a checkpoint is after an event that the source does not have. end is after its last event.
func checkEnd(stream string, at, end eventstore.Checkpoint) error {
	if at.Exclusive() && ordering.Before(end, at) {
		return fmt.Errorf("checkpoint %q is beyond the end of %s in the source", at, stream)
	}
	return nil
}

// endOf returns the checkpoint after the last event of a stream. It returns End if the metadata may hide all events, and the
// server does not report the last number.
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
	metadata, _ := s.Last(ctx, streammeta.Prefix+stream) // not every user may read them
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

// Translate converts at, a reader's checkpoint in the source, to the one at which it resumes in the copy. stream is $all
// or the stream of a category or event type, such as $ce-account. selection must match the streams that were copied.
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
	// Either the order differs, or the source's projection has skipped or lost links that the target has. In the second case
	// the reader is past their events in $all, so those count as handled too.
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

// translateHandled waits until the target has each handled event that is readable in the source, and returns the checkpoint.
func translateHandled(ctx context.Context, to, from streamcopy.Server, selection *scope.Selection, stream string, handled *Handled) (Translation, error) {
	x := newSearchFor(to, selection, stream, handled)
	r := &x.readers[0]
	err := x.projection.retry(ctx, projectionPatience, func() error {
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
				return behind(stream, ref)
			}
			return err
		})
	})
	if err == nil {
		err = x.waitForOptional(ctx)
	}
	return r.result, err
}

// readHandled returns the events before a checkpoint of $all or of a projection's stream. For the latter, it also returns the
// origin of the last handled link.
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
