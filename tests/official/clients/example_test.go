package clients

import (
	"testing"

	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"

	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestAnOrderIsStored(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.Dev())
	config, err := kurrentdb.ParseConnectionString(srv.GRPCURL())
	if err != nil {
		t.Fatal(err)
	}
	client, err := kurrentdb.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	options := kurrentdb.AppendToStreamOptions{StreamState: kurrentdb.NoStream{}}
	placed := kurrentdb.EventData{EventType: "placed", ContentType: kurrentdb.ContentTypeJson, Data: []byte(`{}`)}
	if _, err := client.AppendToStream(t.Context(), "order-7", options, placed); err != nil {
		t.Fatal(err)
	}
	events, err := client.ReadStream(t.Context(), "order-7", kurrentdb.ReadStreamOptions{}, 10)
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	first, err := events.Recv()
	if err != nil {
		t.Fatal(err)
	}
	if first.Event.EventType != "placed" {
		t.Errorf("the first event is %s", first.Event.EventType)
	}
}
