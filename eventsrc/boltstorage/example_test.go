package boltstorage_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/typed"
)

// Moved is an event of a bank account. Cents is negative for a withdrawal.
type Moved struct{ Cents int64 }

// Account is computed from the events.
type Account struct{ Cents int64 }

// A program keeps bank accounts in a file. The account is still there after it has opened the file again.
func Example() {
	ctx := context.Background()
	folder, err := os.MkdirTemp("", "bank")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(folder) }()

	for _, cents := range []int64{500, -200, -400} {
		db, err := bbolt.Open(filepath.Join(folder, "bank.db"), 0o600, nil)
		if err != nil {
			log.Fatal(err)
		}
		storage, err := boltstorage.New(db, "bank")
		if err != nil {
			log.Fatal(err)
		}

		stream := eventsrc.NewStream(storage, "account", typed.NewRegistry[Moved](typed.JSON[Moved]("money-moved")))
		accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[Moved, Account]{
			Evolve: func(a Account, e typed.Event[Moved]) Account { return Account{a.Cents + e.Value.Cents} },
		})

		account, err := accounts.Update(ctx, "7", func(a Account) ([]Moved, error) {
			if a.Cents+cents < 0 {
				return nil, errors.New("not enough money")
			}
			return []Moved{{cents}}, nil
		})
		fmt.Println(account.Value.Cents, err)

		if err := db.Close(); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// 500 <nil>
	// 300 <nil>
	// 300 not enough money
}
