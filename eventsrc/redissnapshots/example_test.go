package redissnapshots_test

import (
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/redissnapshots"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Account      struct{ Cents int64 }
)

var accountEvents = typed.NewRegistry[AccountEvent]()

func evolve(a Account, _ typed.Event[AccountEvent]) Account { return a }

func Example() {
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)

	redisClient := redis.NewClient(&redis.Options{Addr: "localhost:6379", ReadTimeout: 200 * time.Millisecond, MaxRetries: 1})
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
		Evolve:    evolve,
		Snapshots: redissnapshots.New(redisClient, "bank:"),
	})
	_ = accounts
}
