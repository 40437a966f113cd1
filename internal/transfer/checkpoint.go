package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/internal/scope"
	"github.com/goeventstore/eventstore/internal/streammeta"
)

// Handled says which events a reader of $all or of a projection has handled, in a form that is the same on each server.
type Handled struct {
	// Streams has the last handled number of each stream. The name of its metadata stands for the delete of a stream.
	Streams map[string]int64 `json:"streams"`
	// Links has the ids of the handled links of applications. A projection lists them under their targets.
	Links map[string]bool `json:"links,omitempty"`
}

func newHandled() *Handled { return &Handled{map[string]int64{}, map[string]bool{}} }

// mark names an event for Handled. Its stream is empty if readers of a copy do not care about the event.
type mark struct {
	stream string
	number int64
	link   string
}

func (h *Handled) add(m mark) {
	if _, known := h.Streams[m.stream]; m.link != "" {
		h.Links[m.link] = true
	} else if known {
		h.Streams[m.stream] = max(h.Streams[m.stream], m.number)
	} else if m.stream != "" {
		h.Streams[strings.Clone(m.stream)] = m.number
	}
}

func (h *Handled) has(m mark) bool {
	if m.link != "" {
		return h.Links[m.link]
	}
	last, known := h.Streams[m.stream]
	return known && m.number <= last
}

// markOfEvent returns the mark of an event in $all.
func markOfEvent(e *eventstore.Event, selection *scope.Selection) mark {
	name, isMetadata := streamOf(e)
	if !selection.Has(name) || e.Type == scope.FillerType {
		return mark{}
	}
	if !isMetadata && !isTombstone(e) {
		return mark{stream: name, number: e.Number}
	}
	if m := rulesOf(e.Data); m.SoftDeleted() || !isMetadata {
		return mark{stream: streammeta.Prefix + name}
	}
	return mark{}
}

// markOfLink returns the mark of a link that a projection has written. before has the marks of the links before it.
func markOfLink(e *eventstore.Event, before *Handled) mark {
	text, name, _ := strings.Cut(string(e.Data), "@")
	number, err := strconv.ParseInt(text, 10, 64)
	if e.Type != linkType || err != nil {
		return mark{}
	}
	var about struct {
		Origin   string `json:"$o"`
		CausedBy string `json:"$causedBy"`
		Deleted  *int64 `json:"$deleted"`
	}
	_ = json.Unmarshal(e.Metadata, &about)
	m := mark{stream: name, number: number}
	switch {
	case about.Deleted != nil || number == math.MaxInt64 || strings.HasPrefix(name, streammeta.Prefix):
		return mark{stream: streammeta.Prefix + strings.TrimPrefix(name, streammeta.Prefix)}
	case about.Origin != "" && about.Origin != name, before.has(m):
		m.link = about.CausedBy
	}
	return m
}

// passed reports whether an event is after a checkpoint of the same kind.
func passed(e *eventstore.ResolvedEvent, at eventstore.Checkpoint) bool {
	order, _ := e.Checkpoint().Compare(at)
	return order > 0
}

// handled returns which events are before a checkpoint of $all or of the stream of a projection.
func (s Server) handled(ctx context.Context, stream string, at eventstore.Checkpoint, selection *scope.Selection) (*Handled, error) {
	if _, isPosition := at.Position(); isPosition != (stream == eventstore.AllStreams) {
		return nil, fmt.Errorf("%q is no checkpoint of %s: $all has positions, and other streams have event numbers", at, stream)
	}
	last, err := s.last(ctx, stream)
	if err != nil {
		return nil, err
	}
	if order, _ := at.Compare(last.Checkpoint()); at.Exclusive() && (last.Event == nil || order > 0) {
		return nil, fmt.Errorf("the checkpoint %q is beyond the end of %s in the source: check that it is from this server", at, stream)
	}
	if stream == eventstore.AllStreams {
		return s.handledInLog(ctx, stream, at, selection)
	}
	h := newHandled()
	return h, s.read(ctx, stream, eventstore.Start, func(e *eventstore.ResolvedEvent) error {
		if passed(e, at) {
			return errEnough
		}
		h.add(markOfLink(e.Event, h))
		return nil
	})
}

// handledInLog returns which events of $all or of the stream of a projection are before a position.
func (s Server) handledInLog(ctx context.Context, stream string, at eventstore.Checkpoint, selection *scope.Selection) (*Handled, error) {
	h := newHandled()
	category, ofCategory := strings.CutPrefix(stream, scope.CategoryPrefix)
	eventType, ofType := strings.CutPrefix(stream, scope.TypePrefix)
	return h, s.read(ctx, eventstore.AllStreams, eventstore.Start, func(r *eventstore.ResolvedEvent) error {
		e := r.Event
		switch name, _ := streamOf(e); {
		case passed(r, at):
			return errEnough
		case ofCategory && !strings.HasPrefix(name, category+"-"), ofType && e.Type != eventType:
		case ofCategory && e.Type == linkType:
			h.add(mark{link: e.ID.String()})
		default:
			h.add(markOfEvent(e, selection))
		}
		return nil
	}, selection.Filter())
}

// Place is where a reader continues in a copy.
type Place struct {
	// Checkpoint is before the first event that the reader has not handled.
	Checkpoint eventstore.Checkpoint
	// Repeated is how many events after it the reader has handled. It is 0 if the copy has the order of the source.
	Repeated int64

	next eventstore.Checkpoint // at that event, if there is one. Otherwise it is Checkpoint
}

var errBehind = errors.New("the target lacks a handled event")

// shown reports whether a complete copy has an event.
type shown func(stream string, number int64) (bool, error)

// place finds the first event of a stream that is not handled. It also returns how many events it has read.
func (s Server) place(ctx context.Context, stream string, h *Handled, selection *scope.Selection, copied shown) (p Place, read int, err error) {
	seen, found := newHandled(), false
	err = s.read(ctx, stream, eventstore.Start, func(e *eventstore.ResolvedEvent) error {
		var m mark
		if read++; e.All {
			m = markOfEvent(e.Event, selection)
		} else {
			m = markOfLink(e.Event, seen)
		}
		switch seen.add(m); {
		case found && h.has(m) && !strings.HasPrefix(m.stream, streammeta.Prefix):
			p.Repeated++
		case found:
		case m.stream == "" || h.has(m):
			p.Checkpoint, p.next = e.Checkpoint(), e.Checkpoint()
		case e.All:
			found, p.next = true, eventstore.AtPosition(e.Position)
		default:
			found = true
		}
		return nil
	})
	for name, number := range h.Streams {
		if err != nil || strings.HasPrefix(name, streammeta.Prefix) || seen.has(mark{stream: name, number: number}) {
			continue
		}
		var lacks bool
		if lacks, err = copied(name, number); lacks {
			err = fmt.Errorf("%w: %s has no event %d@%s: complete the copy, let the projections of the target run, and repeat the command",
				errBehind, stream, number, name)
		}
	}
	return p, read, err
}

// projectionPatience is how long the stream of a projection may lack handled events without growing.
const projectionPatience = 10 * time.Second

// await is place, but it waits for a projection that is behind.
func (s Server) await(ctx context.Context, stream string, h *Handled, selection *scope.Selection, copied shown) (Place, error) {
	for before, grown := 0, time.Now(); ; {
		p, read, err := s.place(ctx, stream, h, selection, copied)
		if read > before {
			before, grown = read, time.Now()
		}
		if !errors.Is(err, errBehind) || stream == eventstore.AllStreams || time.Since(grown) > projectionPatience {
			return p, err
		}
		if err := pause.For(ctx, followEvery); err != nil {
			return p, err
		}
	}
}

// Translate returns where a reader continues in a copy. stream is $all, or the stream of a category or of an event type,
// such as $ce-account. at is the checkpoint of the reader in the source, and selection says which streams were copied.
func Translate(ctx context.Context, to, from Server, selection scope.Selection, stream string, at eventstore.Checkpoint) (Place, error) {
	switch {
	case !scope.Renumbered(stream):
		return Place{}, fmt.Errorf("only checkpoints of $all, $ce-CATEGORY and $et-TYPE can be translated, got %q: "+
			"a copied stream keeps its event numbers", stream)
	case at.IsStart(), at.IsEnd():
		return Place{Checkpoint: at}, nil
	}
	h, err := from.handled(ctx, stream, at, &selection)
	if err != nil {
		return Place{}, err
	}
	return to.await(ctx, stream, h, &selection, func(name string, number int64) (bool, error) {
		page, err := from.page(ctx, name, eventstore.At(number), 1)
		if errors.Is(err, eventstore.ErrStreamDeleted) {
			return false, nil
		}
		return selection.Has(name) && len(page.Events) > 0 && page.Events[0].Event.Number == number, err
	})
}
