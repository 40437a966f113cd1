package main

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/atomicstore"
)

// scopeProgram uses package atomicstore, without snapshots.
type scopeProgram struct {
	*atomicstore.FoldedStore[any, Balance]
}

func openAtomicstore(s storage, _ bool) program {
	store, err := atomicstore.NewFolded(s.client, atomicstore.FoldedConfig[any, Balance]{
		Config: atomicstore.Config[any]{Category: category, Events: accountEvents}, Fold: evolve,
	})
	if err != nil {
		panic(err) // the configuration is fixed
	}
	return scopeProgram{store}
}

func (p scopeProgram) withdraw(ctx context.Context, account string, cents int64) error {
	_, err := p.StoreIfValid(ctx, account, Withdrawn{cents}, func(_ context.Context, a Balance) error {
		if a.Cents < cents {
			return errFunds
		}
		return nil
	})
	return err
}

func (p scopeProgram) balance(ctx context.Context, account string) (int64, error) {
	a, err := p.State(ctx, account)
	return a.Cents, err
}

func (scopeProgram) saveSnapshot(context.Context, string) error { return errors.ErrUnsupported }
