package main

import (
	"context"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

var accountEvents = typed.NewRegistry[any](typed.JSON[Deposited]("Deposited"), typed.JSON[Withdrawn]("Withdrawn"))

func evolve(a Balance, e typed.Event[any]) Balance {
	switch e := e.Value.(type) {
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	}
	return a
}

// viewProgram uses package eventsrc.
type viewProgram struct{ *eventsrc.View[any, Balance] }

func openEventsrc(s storage, snapshots bool) program {
	cfg := eventsrc.ViewConfig[any, Balance]{SnapshotEvery: snapshotEvery, Evolve: evolve}
	if snapshots {
		cfg.Snapshots = s.snapshots
	}
	return viewProgram{eventsrc.NewView(eventsrc.NewStream(s.events, category, accountEvents), cfg)}
}

func (p viewProgram) withdraw(ctx context.Context, account string, cents int64) error {
	_, err := p.Update(ctx, account, func(a Balance) ([]any, error) {
		if a.Cents < cents {
			return nil, errFunds
		}
		return []any{Withdrawn{cents}}, nil
	})
	return err
}

func (p viewProgram) balance(ctx context.Context, account string) (int64, error) {
	s, err := p.Get(ctx, account)
	return s.Value.Cents, err
}

func (p viewProgram) saveSnapshot(ctx context.Context, account string) error {
	_, err := p.Refresh(ctx, account)
	return err
}
