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
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const (
	metadataPrefix = "$$"

	// A batch is complete when it has batchEvents events, or when reading it has taken batchTime.
	batchEvents = 10_000
	batchTime   = 10 * time.Second
)

// scan reads $all in batches, keeping only the events of streams whose names start with prefix.
type scan struct {
	client *eventstore.Client
	prefix string

	done    history.Point         // the position after the last fully processed event
	waiting []event               // events that have been read but not yet processed
	next    eventstore.Checkpoint // where the next read starts
	hasMore bool                  // the last read stopped before the end of the log

	pager private.Pager // nil between compaction rounds
	// readsSingly makes the scan read one event at a time. It is set when the connection drops during a read, because
	// an oversized page can be the cause.
	readsSingly bool
}

// event holds the few fields of a stored event that compaction needs.
type event struct {
	stream   string
	number   int64
	created  time.Time
	after    history.Point // the position in $all just after this event
	maxCount int64         // the $maxCount that a metadata event sets, or 0
}

func (s *scan) moveTo(p history.Point) {
	s.done = p
	s.next = p.Checkpoint
	s.waiting = nil
}

// advance marks the first n waiting events as processed and drops them.
func (s *scan) advance(n int) {
	s.done = s.waiting[n-1].after
	s.waiting = slices.Clone(s.waiting[n:])
}

// fill reads from $all until it has a complete batch or reaches the end of the log.
func (s *scan) fill(ctx context.Context) error {
	if s.pager == nil {
		opts := []eventstore.ReadOption{eventstore.StreamPrefix(s.prefix), eventstore.RawLinks(), leader}
		if s.readsSingly {
			opts = append(opts, eventstore.PageSize(1))
		}
		s.pager = private.NewPager(s.client, eventstore.AllStreams, 0, opts...)
	}

	connection, start := private.Session(s.client).Connection(), time.Now()
	bound := history.Bound{Client: s.client, Options: []eventstore.ReadOption{leader}}
	for s.hasMore = true; s.hasMore && len(s.waiting) < batchEvents && time.Since(start) < batchTime; {
		page, err := bound.Read(ctx, s.pager, s.next)
		if private.Session(s.client).Connection() != connection {
			s.readsSingly = true
			return errOutdated
		}
		if err != nil {
			return asAllDenied(err)
		}

		for i := range page.Events {
			s.add(&page.Events[i])
		}
		s.next = page.Next
		s.hasMore = !page.End
	}

	if s.readsSingly {
		s.readsSingly = false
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
		return // ignore system events, such as links and tombstones, because no read side receives them
	}
	s.waiting = append(s.waiting, kept)
}

func (s *scan) close() {
	if s.pager != nil {
		s.pager.Close()
		s.pager = nil
	}
}

var errAllDenied = errors.New("read $all")

// asAllDenied wraps err in errAllDenied if access was denied, so that callers can fall back to compacting without $all.
func asAllDenied(err error) error {
	if errors.Is(err, eventstore.ErrAccessDenied) {
		return fmt.Errorf("%w: %w", errAllDenied, err)
	}
	return err
}
