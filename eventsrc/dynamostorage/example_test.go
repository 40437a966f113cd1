package dynamostorage_test

import (
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Deposited    struct{ Cents int64 }
	Account      struct{ Cents int64 }
)

func (Deposited) accountEvent() {}

var accountEvents = typed.NewRegistry[AccountEvent](typed.JSON[Deposited]("money-deposited"))

func evolve(a Account, e typed.Event[AccountEvent]) Account {
	a.Cents += e.Value.(Deposited).Cents
	return a
}

func Example() {
	awsConfig := aws.Config{} // usually the result of config.LoadDefaultConfig

	storage := dynamostorage.New(dynamodb.NewFromConfig(awsConfig), "events")
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})
	_ = accounts
}
