package main

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

var sample = plan{Category: "bank", Seed: 1, Events: 30}

func serverWithSample(t *testing.T) *eventstore.Client {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	require.NoError(t, write(t.Context(), client, sample, nil))
	return client
}

func dump(model readModel) (rows []string, _ error) {
	all, err := model.accounts()
	for name, a := range all {
		rows = append(rows, fmt.Sprint(name, *a))
	}
	return rows, err
}

func TestTheBalancesInMemoryAreRightUnderEverySchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := serverWithSample(t)
		var model balances
		require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
			New: func() (*listener.Listener, error) {
				model = balances{}
				return model.newListener(client, sample)
			},
			Empty: func(context.Context) error { return nil }, // each process has its own
			Dump:  func(context.Context) ([]string, error) { return dump(model) },
		}))
	})
}

func TestTheBalancesOnDiskAreRightUnderEverySchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := serverWithSample(t)
		d, err := openDisk(t.TempDir())
		require.NoError(t, err)
		defer d.Close()
		d.NoSync = true
		_, _, err = d.startOrResume(sample, nil)
		require.NoError(t, err)
		require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
			New:   func() (*listener.Listener, error) { return d.newListener(client, sample) },
			Empty: func(context.Context) error { return d.Update(deleteAccounts) },
			Dump:  func(context.Context) ([]string, error) { return dump(d) },
		}))
	})
}
