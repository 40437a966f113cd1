package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/tests/internal/samples"
	"github.com/goeventstore/eventstore/typed"
)

// eventsFile has an eventLine on each line.
const eventsFile = "events.jsonl"

type eventLine struct {
	ID       uuid.UUID `json:"id"`
	Stream   string    `json:"stream"`
	Type     string    `json:"type"`
	Data     string    `json:"data"`
	Metadata string    `json:"metadata"`
}

type accountOpened struct{}

// openAccount creates an account in a transaction, always with the same request ID.
func openAccount(ctx context.Context, storage eventsrc.Storage, key string) (eventsrc.TxResult, error) {
	stream := eventsrc.NewStream(storage, "account", typed.NewRegistry[accountOpened](typed.JSON[accountOpened]("opened")))
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[accountOpened, bool]{
		Evolve: func(bool, typed.Event[accountOpened]) bool { return true },
	})
	return eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
		accounts.Emit(tx, key, accountOpened{})
		return nil
	}, eventsrc.RequestID("open"))
}

func writeCreation(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	storage := eventsrc.Memory()
	_, err := openAccount(ctx, storage, "1")
	if err != nil {
		return err
	}
	var lines bytes.Buffer
	for _, stream := range []string{"account-1", "eventsrc_transaction-open"} {
		page, err := storage.ReadPage(ctx, stream, 0, 1)
		if err != nil {
			return err
		}
		e := page.Events[0].Event
		err = json.NewEncoder(&lines).Encode(eventLine{e.ID, stream, e.Type, string(e.Data), string(e.Metadata)})
		if err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(folder, eventsFile), lines.Bytes(), 0o600)
}
