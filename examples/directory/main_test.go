package main

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCommands(t *testing.T) {
	var args []string
	if target := testenv.TCP.Get(); target != "" {
		args = []string{"-connect", target}
	}
	ann, bob := "ann-"+uuid.NewString(), "bob-"+uuid.NewString()
	var out strings.Builder
	in := strings.NewReplacer("ANN", ann, "BOB", bob).Replace(
		"register ANN\nregister ANN\nfind BOB\nrename BOB ANN\nrename ANN ANN\nrename ANN BOB\nfind ANN\nregister ANN\nfind BOB\nhelp\n",
	)
	require.NoError(t, run(t.Context(), args, strings.NewReader(in), &out))
	lines := strings.Split(out.String(), "\n")
	id := strings.TrimPrefix(lines[1], ann+" has the id ")
	require.NoError(t, uuid.Validate(id), lines[1])
	another := strings.TrimPrefix(lines[8], ann+" has the id ")
	require.NotEqual(t, id, another)
	require.NoError(t, uuid.Validate(another), lines[8])
	taken, unknown := `error: nothing was stored in "directory-users": somebody has this name`, "error: there is no such user"
	require.Equal(t, []string{
		usage, ann + " has the id " + id, taken, unknown, unknown, taken, bob + " has the id " + id, unknown,
		ann + " has the id " + another, bob + " has the id " + id, usage, "",
	}, lines)
}

// Two processes register and rename users at the same time. Each name gets one user.
func TestTwoProcessesNeverStoreTheSameName(t *testing.T) {
	srv, key := eventstoretest.Run(t), uuid.NewString()
	var processes []*directory
	for range 2 {
		processes = append(processes, newDirectory(eventsrc.On(srv.Client(t)), key))
	}
	// all calls f in both processes at the same time, with different numbers, and returns how often it succeeds.
	all := func(f func(d *directory, n int) error) int64 {
		var group sync.WaitGroup
		var succeeded atomic.Int64
		for n := range 6 {
			group.Go(func() {
				if err := f(processes[n%2], n); err == nil {
					succeeded.Add(1)
				} else {
					assert.ErrorIs(t, err, errTaken)
				}
			})
		}
		group.Wait()
		return succeeded.Load()
	}
	ctx := t.Context()
	for round := range 10 {
		name := fmt.Sprint("user ", round)
		require.Equal(t, int64(1), all(func(d *directory, _ int) error {
			_, err := d.register(ctx, name)
			return err
		}))
		require.Equal(t, int64(1), all(func(d *directory, n int) error {
			user, err := d.register(ctx, fmt.Sprint(name, ", number ", n))
			if err == nil {
				_, err = d.rename(ctx, user.ID, "new "+name)
			}
			return err
		}))
		one, err := processes[0].find(ctx, "new "+name)
		require.NoError(t, err)
		two, err := processes[1].find(ctx, "new "+name)
		require.NoError(t, err)
		require.Equal(t, one, two)
	}
}
