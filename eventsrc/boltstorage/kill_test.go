package boltstorage_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/typed"
)

// writerVariable makes the program of the test a writer.
const writerVariable = "BOLTSTORAGE_TEST_WRITER"

func TestMain(m *testing.M) {
	if os.Getenv(writerVariable) == "" {
		goleak.VerifyTestMain(m)
		return
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // ends with the test
		os.Exit(3)
	}()
	fmt.Fprintln(os.Stderr, write(os.Args[1], os.Args[2]))
	os.Exit(1)
}

// Deposited has a number that no other event has.
type Deposited struct{ Number int }

var events = typed.NewRegistry[Deposited](typed.JSON[Deposited]("deposited"))

// deposits returns a view with the numbers of all events.
func deposits(db *bbolt.DB) (*eventsrc.View[Deposited, []int], error) {
	storage, err := boltstorage.New(db, "bank")
	if err != nil {
		return nil, err
	}
	return eventsrc.NewView(eventsrc.NewStream(storage, "account", events), eventsrc.ViewConfig[Deposited, []int]{
		Name: "numbers",
		Evolve: func(numbers []int, e typed.Event[Deposited]) []int {
			return append(slices.Clip(numbers), e.Value.Number)
		},
		Snapshots: storage, SnapshotEvery: 10,
	}), nil
}

// write stores events with several goroutines until the process is killed. It prints the number of each stored event.
func write(path, first string) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true}) // the operating system does not fail here
	if err != nil {
		return err
	}
	account, err := deposits(db)
	if err != nil {
		return err
	}
	next, err := strconv.Atoi(first)
	if err != nil {
		return err
	}
	var group sync.WaitGroup
	for i := range 3 {
		group.Go(func() {
			for n := next + i; err == nil; n += 3 {
				if _, err := account.Update(context.Background(), "7", func([]int) ([]Deposited, error) { return []Deposited{{n}, {-n}}, nil }); err != nil {
					fmt.Fprintln(os.Stderr, err)
					return
				}
				fmt.Println(n)
			}
		})
	}
	group.Wait()
	return nil
}

// A process that stores events is killed many times. Each event that it has reported is stored once, and all events of an
// update are stored or none. The environment variable KILLS is the number of kills.
func TestKilledWriters(t *testing.T) {
	plan := kills.Make(t, 10)
	path := filepath.Join(t.TempDir(), "test.db")
	var reported []int
	for kill := range plan.Kills {
		p := kills.Start(t, t.Context(), writerVariable+"=1", path, strconv.Itoa(1+kill*1_000_000))
		for range 1 + plan.Random.IntN(60) {
			if !p.Lines.Scan() {
				_ = p.Wait()
				t.Fatalf("the process has ended:\n%s", &p.Stderr)
			}
			n, err := strconv.Atoi(p.Lines.Text())
			require.NoError(t, err)
			reported = append(reported, n)
		}
		p.Kill()
		for p.Lines.Scan() {
			if n, err := strconv.Atoi(p.Lines.Text()); err == nil {
				reported = append(reported, n)
			}
		}
		_ = p.Wait()

		db := open(t, path)
		account, err := deposits(db)
		require.NoError(t, err)
		now, err := account.Get(t.Context(), "7")
		require.NoError(t, err)
		require.NoError(t, db.Close())
		times := make(map[int]int)
		for i, n := range now.Value {
			times[n]++
			if i%2 == 1 {
				require.Equal(t, -now.Value[i-1], n, "stored together")
			}
		}
		for _, n := range reported {
			require.Equal(t, 1, times[n], "%d", n)
		}
		require.Len(t, times, len(now.Value), "nothing is stored twice")
	}
	t.Logf("%d events were reported", len(reported))
}
