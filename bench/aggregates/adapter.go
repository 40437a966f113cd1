package main

import (
	"context"
	"errors"

	"github.com/hallgren/eventsourcing/core"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// eventAdapter lets github.com/hallgren/eventsourcing use the storage of package eventsrc. Versions begin with 1, and
// event numbers with 0. The events have no metadata.
type eventAdapter struct{ storage eventsrc.Storage }

func (s eventAdapter) Save(events []core.Event) error {
	data := make([]eventstore.EventData, len(events))
	for i, e := range events {
		data[i] = eventstore.EventData{Type: e.Reason, JSON: true, Data: e.Data}
	}
	first := events[0]
	_, err := s.storage.Append(context.Background(), first.AggregateType+"-"+first.AggregateID, eventstore.ExpectedVersion(first.Version)-2, data)
	if errors.Is(err, eventstore.ErrWrongExpectedVersion) {
		return core.ErrConcurrency
	}
	return err
}

func (s eventAdapter) Get(ctx context.Context, id, aggregateType string, after core.Version) (core.Iterator, error) {
	read := func(from int64) page {
		p, err := s.storage.ReadPage(ctx, aggregateType+"-"+id, from, eventstore.MaxPageSize)
		return page{p, err}
	}
	first := read(int64(after))
	i := &iterator{id: id, aggregateType: aggregateType, page: first}
	if first.err == nil && !first.End {
		i.more = make(chan page, 1)
		go func() {
			defer close(i.more)
			for p := first; !p.End && p.err == nil; i.more <- p {
				from, _ := p.Next.Number()
				p = read(from)
			}
		}()
	}
	return i, first.err
}

type page struct {
	eventstore.Page
	err error
}

// iterator returns the events of a page while a goroutine reads the next one.
type iterator struct {
	id, aggregateType string
	page              page
	index             int       // of the event after the current one
	more              chan page // the further pages. nil if there are none
}

func (i *iterator) Next() bool {
	for i.index == len(i.page.Events) {
		next, ok := page{}, false
		if i.more != nil {
			next, ok = <-i.more
		}
		if !ok || next.err != nil {
			i.page.err = next.err
			return ok
		}
		i.page, i.index = next, 0
	}
	i.index++
	return true
}

func (i *iterator) Value() (core.Event, error) {
	if i.page.err != nil {
		return core.Event{}, i.page.err
	}
	e := i.page.Events[i.index-1].Event
	return core.Event{
		AggregateID: i.id, AggregateType: i.aggregateType, Version: core.Version(e.Number + 1), Timestamp: e.Created, Reason: e.Type, Data: e.Data,
	}, nil
}

func (i *iterator) Close() {
	if i.more != nil {
		for range i.more {
		}
	}
}

// snapshotAdapter lets the library use the storage for snapshots of package eventsrc.
type snapshotAdapter struct{ storage eventsrc.SnapshotStorage }

func (s snapshotAdapter) Save(snapshot core.Snapshot) error {
	return s.storage.Store(context.Background(), snapshot.Type+"_snapshot-"+snapshot.ID, eventsrc.Snapshot{
		Sequence: int64(snapshot.Version) - 1, Values: map[string]eventsrc.SnapshotValue{"": {Value: snapshot.State}},
	}, 1)
}

func (s snapshotAdapter) Get(ctx context.Context, id, aggregateType string) (core.Snapshot, error) {
	for stored, err := range s.storage.Snapshots(ctx, aggregateType+"_snapshot-"+id) {
		return core.Snapshot{ID: id, Type: aggregateType, Version: core.Version(stored.Sequence + 1), State: stored.Values[""].Value}, err
	}
	return core.Snapshot{}, core.ErrSnapshotNotFound
}
