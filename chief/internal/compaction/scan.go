package compaction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const (
	metadataPrefix = "$$"

	// A batch ends after so many events, or after it was read for so long.
	batchEvents = 10_000
	batchTime   = 10 * time.Second
)

// scan reads the events in $all whose streams have a prefix.
type scan struct {
	client *eventstore.Client
	prefix string

	done    history.Point         // after the last event that was passed
	waiting []event               // the events after it that were read
	next    eventstore.Checkpoint // where the next read begins
	hasMore bool                  // fill has not reached the end

	pager      paging.Pager[eventstore.Checkpoint, eventstore.Page] // nil between two rounds
	isCautious bool                                                 // a read has lost the connection, which a large page can cause
}

// event is what a scan keeps of an event.
type event struct {
	stream   string
	number   int64
	created  time.Time
	after    history.Point
	maxCount int64 // if it is metadata
}

func (s *scan) moveTo(p history.Point) { s.done, s.next, s.waiting = p, p.Checkpoint, nil }

// pass drops the first n waiting events.
func (s *scan) pass(n int) {
	s.done = s.waiting[n-1].after
	s.waiting = slices.Clone(s.waiting[n:])
}

// fill reads events until a batch is waiting, or up to the end of the log.
func (s *scan) fill(ctx context.Context) error {
	if s.pager == nil {
		opts := []eventstore.ReadOption{eventstore.StreamPrefix(s.prefix), eventstore.RawLinks(), leader}
		if s.isCautious {
			opts = append(opts, eventstore.PageSize(1))
		}
		s.pager = s.client.Pager(eventstore.AllStreams, 0, opts...)
	}
	connection, began := s.client.Transport().Connection(), time.Now()
	bound := history.Bound{Client: s.client, Options: []eventstore.ReadOption{leader}}
	for s.hasMore = true; s.hasMore && len(s.waiting) < batchEvents && time.Since(began) < batchTime; {
		page, err := bound.Read(ctx, s.pager, s.next)
		if s.client.Transport().Connection() != connection {
			s.isCautious = true
			return errOutdated
		}
		if err != nil {
			return asNoAll(err)
		}
		for i := range page.Events {
			s.add(&page.Events[i])
		}
		s.next, s.hasMore = page.Next, !page.End
	}
	if s.isCautious {
		s.isCautious = false
		s.close()
	}
	return nil
}

func (s *scan) add(e *eventstore.ResolvedEvent) {
	o := e.Original()
	kept := event{stream: strings.Clone(o.Stream), number: o.Number, created: o.Created, after: history.After(e)}
	if strings.HasPrefix(o.Stream, metadataPrefix) {
		m, _ := streammeta.Parse(o.Data)
		kept.maxCount = m.MaxCount
	} else if strings.HasPrefix(o.Type, "$") {
		return // a link, or the end of a deleted stream. Read sides do not get these
	}
	s.waiting = append(s.waiting, kept)
}

func (s *scan) close() {
	if s.pager != nil {
		s.pager.Close()
		s.pager = nil
	}
}

var errNoAll = errors.New("read $all")

// asNoAll marks the error of a read of $all for which the user lacks the permission.
func asNoAll(err error) error {
	if errors.Is(err, eventstore.ErrAccessDenied) {
		return fmt.Errorf("%w: %w", errNoAll, err)
	}
	return err
}
