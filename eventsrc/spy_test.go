package eventsrc_test

import (
	"context"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// spy is a storage that counts its calls, and can call a function before each of them. If the function returns an error,
// the storage does nothing and returns it.
type spy struct {
	eventsrc.Storage
	beforeAppend func(ctx context.Context, stream string) error
	beforeRead   func(ctx context.Context, stream string) error

	appends, reads, eventsRead atomic.Int64
}

func (s *spy) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	s.appends.Add(1)
	if s.beforeAppend != nil {
		if err := s.beforeAppend(ctx, stream); err != nil {
			return eventstore.WriteResult{}, err
		}
	}
	return s.Storage.Append(ctx, stream, expected, events)
}

func (s *spy) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	s.reads.Add(1)
	if s.beforeRead != nil {
		if err := s.beforeRead(ctx, stream); err != nil {
			return eventstore.Page{Last: -1}, err
		}
	}
	page, err := s.Storage.ReadPage(ctx, stream, from, count)
	s.eventsRead.Add(int64(len(page.Events)))
	return page, err
}
