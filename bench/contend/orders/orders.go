// Package orders has the read model that all contenders of the command readmodel build, and measures them.
package orders

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/bench/contend"
)

// Prefix is followed by the ID of an order in the name of its stream.
const Prefix = "order-"

// The types of an order's events, in the order in which they happen.
const (
	Placed    = "OrderPlaced"
	ItemAdded = "ItemAdded"
	Shipped   = "OrderShipped"
)

// Data is the JSON of an event.
type Data struct {
	Customer string `json:"customer,omitempty"`
	Cents    int64  `json:"cents,omitempty"`
	Carrier  string `json:"carrier,omitempty"`
}

// Statement decodes an event, and returns its change to the table orders. None of them is idempotent.
func Statement(stream, eventType string, data []byte) (sql string, args []any, err error) {
	var d Data
	if err := json.Unmarshal(data, &d); err != nil {
		return "", nil, err
	}
	id := strings.TrimPrefix(stream, Prefix)
	switch eventType {
	case Placed:
		return `INSERT INTO orders (id, customer, cents) VALUES ($1, $2, $3)`, []any{id, d.Customer, d.Cents}, nil
	case ItemAdded:
		return `UPDATE orders SET cents = cents + $2 WHERE id = $1`, []any{id, d.Cents}, nil
	case Shipped:
		return `UPDATE orders SET carrier = $2, parcels = parcels + 1 WHERE id = $1`, []any{id, d.Carrier}, nil
	}
	return "", nil, fmt.Errorf("stream %s has an event of the unknown type %q", stream, eventType)
}

// BatchSize is the number of events in a pgx.Batch of a hand-written loop.
const BatchSize = 2000

// The statements for the checkpoint of a hand-written loop. It is NULL before the first event.
const (
	LoadPosition = `SELECT commit_position, prepare_position FROM positions`
	SavePosition = `UPDATE positions SET commit_position = $1, prepare_position = $2`
)

// Task describes a run. A contender reads it from its standard input as JSON.
type Task struct {
	Contender string
	Server    string // connection string of the event store
	Database  string // connection string of PostgreSQL
	Profile   string // file for a CPU profile, or empty
}

// CatchUp projects all events after the stored checkpoint, and returns when they are committed.
type CatchUp func(context.Context) error

// Main runs the process of a contender, and prints a contend.Result without Ops. The time of connect does not count.
func Main(connect func(context.Context, Task) (CatchUp, error)) error {
	var task Task
	if err := json.NewDecoder(os.Stdin).Decode(&task); err != nil {
		return err
	}
	ctx := context.Background()
	catchUp, err := connect(ctx, task)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	stop, err := contend.StartProfile(task.Profile)
	if err != nil {
		return err
	}
	defer stop()
	before, began := contend.Used(), time.Now()
	if err := catchUp(ctx); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(contend.Result{Elapsed: time.Since(began), Cost: contend.Used().Since(before)})
}
