//go:build linux

package mongodb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// This file is for users to copy. docs/how-to/other-databases.md explains the guard, and what it does not cover.

// writesFor returns the writes of a batch. They change nothing when an event is repeated.
func writesFor(batch []eventstore.ResolvedEvent) ([]mongo.WriteModel, error) {
	var writes []mongo.WriteModel
	for _, e := range batch {
		if e.Event.Type != "Deposited" {
			continue
		}
		var data struct{ Amount int64 }
		err := e.Event.Decode(&data)
		if err != nil {
			return nil, err
		}
		id, n := e.StreamKey(), e.Event.Number
		// Encode now, because the handler could not tell such an error of BulkWrite from an outage.
		update, err := bson.Marshal(bson.M{"$set": bson.M{"version": n}, "$inc": bson.M{"balance": data.Amount}})
		if err != nil {
			return nil, err
		}
		create := mongo.NewUpdateOneModel().SetUpsert(true).
			SetFilter(bson.M{"_id": id}).
			SetUpdate(bson.M{"$setOnInsert": bson.M{"balance": 0}})
		change := mongo.NewUpdateOneModel().
			SetFilter(bson.M{"_id": id, "version": bson.M{"$not": bson.M{"$gte": n}}}). // the guard
			SetUpdate(bson.Raw(update))
		writes = append(writes, create, change)
	}
	return writes, nil
}

// configure returns the arguments of newListener. The checkpoint is kept in the event store.
func configure(client *eventstore.Client, db *mongo.Database) (*mongo.Collection, listener.Config) {
	accounts := db.Collection("accounts", options.Collection().SetWriteConcern(writeconcern.Majority()))
	cfg := listener.Config{
		Name: "accounts", Stream: eventstore.AllStreams, Where: eventstore.Category("account"),
		Store: listener.StreamStore(client, "checkpoint-"), OnFailure: listener.RetryThenHold(5),
	}
	return accounts, cfg
}

// collection is a *mongo.Collection, or one with the faults of a test.
type collection interface {
	BulkWrite(context.Context, []mongo.WriteModel, ...options.Lister[options.BulkWriteOptions]) (*mongo.BulkWriteResult, error)
}

// newListener returns the listener, which each instance creates and runs. A live event waits up to a second for others to
// join its batch. Lower cfg.SaveAfter if that is too long.
func newListener(client *eventstore.Client, accounts collection, cfg listener.Config) (*listener.Listener, error) {
	return listener.NewBatch(client, cfg, func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
		writes, err := writesFor(batch)
		if err != nil || len(writes) == 0 { // BulkWrite fails without writes
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err = accounts.BulkWrite(ctx, writes, options.BulkWrite().SetOrdered(true))
		var bulk mongo.BulkWriteException
		if errors.As(err, &bulk) && len(bulk.WriteErrors) > 0 {
			// The message can quote personal data, and the listener stores the error in the event store.
			slog.ErrorContext(ctx, "MongoDB has refused a write", slog.Any("err", err))
			return fmt.Errorf("MongoDB has refused a write with the code %d", bulk.WriteErrors[0].Code)
		}
		if err != nil { // an outage, which is not the event's fault
			return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
		}
		return nil
	})
}
