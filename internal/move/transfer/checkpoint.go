package transfer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// ParseCheckpoint parses the string form of a checkpoint. A bare event number or position is taken to be that of the
// last handled event.
func ParseCheckpoint(text string) (c eventstore.Checkpoint, err error) {
	text = strings.Trim(strings.TrimSpace(text), `"`)
	if c.UnmarshalText([]byte(text)) != nil && c.UnmarshalText([]byte("after "+text)) != nil {
		return c, fmt.Errorf("a checkpoint must be the number or position of the last handled event, such as 41 or C:100/P:100, got %.50q", text)
	}
	if strings.Contains(text, " held ") {
		return c, fmt.Errorf("the listener of the checkpoint %q holds events, which it would lose; "+
			"let it handle them first, or rebuild its read model on the target", text)
	}
	return c, nil
}

// checkKind fails for a position in a single stream, and for an event number in $all.
func checkKind(stream string, at eventstore.Checkpoint) error {
	if _, isPosition := at.Position(); !at.IsStart() && !at.IsEnd() && isPosition != (stream == eventstore.AllStreams) {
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

// end returns the checkpoint after the last event of a stream. It returns End if the metadata may hide all events, and the
// server does not tell the last number.
func (s Server) end(ctx context.Context, stream string) (eventstore.Checkpoint, error) {
	if stream != eventstore.AllStreams {
		page, err := s.page(ctx, stream, eventstore.End, 1, eventstore.Backward())
		if err != nil || page.Last >= 0 {
			return eventstore.After(page.Last), err
		}
		if last, _ := s.last(ctx, streammeta.Prefix+stream); last.Event != nil { // not each reader may see them
			if m := rulesOf(last.Event.Data); m.MaxAge > 0 || m.TruncateBefore > 0 {
				return eventstore.End, nil
			}
		}
		return eventstore.Start, nil
	}
	last, err := s.last(ctx, stream)
	if last.Event == nil {
		return eventstore.Start, err
	}
	return last.Checkpoint(), err
}

// Place is where a reader resumes in a copy.
type Place struct {
	// Checkpoint is before the first event that the reader has not handled.
	Checkpoint eventstore.Checkpoint
	// Repeated is the number of events and deletes after Checkpoint that the reader has already handled. It is 0 if the
	// copy has the same order as the source.
	Repeated int64
}

// Translate converts at, a reader's checkpoint in the source, to the place where it resumes in the copy. stream is $all
// or the stream of a category or event type, such as $ce-account. selection must match the streams that were copied.
func Translate(ctx context.Context, to, from Server, selection scope.Selection, stream string, at eventstore.Checkpoint) (Place, error) {
	switch {
	case !scope.Renumbered(stream) && scope.OfServer(stream):
		return Place{}, fmt.Errorf("only checkpoints of $all, $ce-CATEGORY and $et-TYPE can be translated, got %q: "+
			"the target numbers this stream's events differently, so restart the reader from the beginning", stream)
	case !scope.Renumbered(stream):
		return Place{}, fmt.Errorf("only checkpoints of $all, $ce-CATEGORY and $et-TYPE can be translated, got %q: "+
			"a copied stream keeps its event numbers", stream)
	case at.IsStart(), at.IsEnd():
		return Place{Checkpoint: at}, nil
	}
	if err := checkKind(stream, at); err != nil {
		return Place{}, err
	}
	end, err := from.end(ctx, stream)
	if err != nil {
		return Place{}, err
	}
	if err := checkEnd(stream, at, end); err != nil {
		return Place{}, fmt.Errorf("%w; check that it comes from this server", err)
	}
	h, upTo, err := from.handled(ctx, stream, at, &selection)
	if err != nil {
		return Place{}, err
	}
	place, err := translate(ctx, to, from, &selection, stream, h)
	if err != nil || place.Repeated == 0 || stream == eventstore.AllStreams || upTo.IsStart() {
		return place, err
	}
	// The order differs, or the projection of the source has skipped or lost links that the target has. $all tells which.
	inLog, _, err := from.handled(ctx, eventstore.AllStreams, upTo, &selection)
	if err != nil {
		if errors.Is(err, eventstore.ErrAccessDenied) {
			return place, nil
		}
		return Place{}, err
	}
	names, r := make(columns), new(reader)
	r.add(names, h)
	r.add(names, inLog)
	x := to.search(&selection, stream, names, r)
	err = x.readOn(ctx)
	return x.readers[0].place, err
}

// translate waits until the target has each handled event that the source still shows, and returns the place after them.
func translate(ctx context.Context, to, from Server, selection *scope.Selection, stream string, h *Handled) (Place, error) {
	names, r := make(columns), new(reader)
	r.add(names, h)
	x := to.search(selection, stream, names, r)
	err := to.await(ctx, stream, false, projectionPatience, func() error {
		if err := x.readOn(ctx); err != nil {
			return err
		}
		lacking := r.lacking(names, &x.seen.Handled)
		return eachIndex(ctx, len(lacking), func(ctx context.Context, i int) error {
			m := lacking[i]
			if !selection.Has(m.stream) {
				return nil
			}
			page, err := from.page(ctx, m.stream, eventstore.At(m.number), 1)
			switch {
			case errors.Is(err, eventstore.ErrStreamDeleted):
				return nil
			case err == nil && len(page.Events) > 0 && page.Events[0].Event.Number == m.number:
				return behind(stream, m)
			}
			return err
		})
	})
	if err == nil {
		err = x.settle(ctx, false)
	}
	return x.readers[0].place, err
}

// handled returns which events are before a checkpoint of $all or of the stream of a projection. For the latter, upTo is the
// same checkpoint in $all, or Start if the links do not say it.
func (s Server) handled(
	ctx context.Context, stream string, at eventstore.Checkpoint, selection *scope.Selection,
) (h *Handled, upTo eventstore.Checkpoint, err error) {
	k := newMarker(selection)
	var last eventstore.ResolvedEvent
	_, err = s.cursor(stream, eventstore.Start).each(ctx, func(e *eventstore.ResolvedEvent) bool {
		if !passed(e, at) {
			if k.next(e); !e.All {
				last = *e
			}
			return true
		}
		if !e.All {
			return false
		}
		m := k.peek(e)
		name := strings.TrimPrefix(m.stream, streammeta.Prefix)
		switch _, begun := k.Streams[name]; {
		case m.isEvent() && k.has(m): // the handled event with this number was the rest of a cut append
			k.Streams[name] = m.number - 1
		case begun:
		case m.number == hardDelete: // a scavenge has removed the events before this one, which an earlier copy can have
			k.Streams[name], k.Streams[m.stream] = hardDelete, hardDelete-1
		case m.isEvent():
			if k.Streams[name] = m.number - 1; m.number > 0 {
				k.Streams[streammeta.Prefix+name] = m.number + 1
			}
		}
		return true
	})
	if last.Event != nil {
		if position, _, known := origin(&last); known {
			upTo = eventstore.AfterPosition(position)
		}
	}
	return &k.Handled, upTo, err
}
