//go:build linux

package mongodb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v4"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/goeventstore/eventstore"
)

// instanceVariable has an instance as JSON, and makes the test program run it.
const instanceVariable = "GOEVENTSTORE_TEST_MONGODB_INSTANCE"

// instance describes a process that runs the listener of the manual.
type instance struct {
	Target, URI, Database string
	Traps                 string // a directory
	BatchSize             int
	Bug                   bug
}

// bug is a planted deviation from the manual.
type bug string

const (
	noGuard    bug = "no guard"
	noMajority bug = "no majority"
)

// A trap is a file. The first instance that reaches its place removes it, prints its name, and waits for SIGCONT.
const (
	beforeWrite = "before-write"
	afterWrite  = "after-write"
)

// lateWriteDone is what an instance prints when MongoDB has accepted the write that beforeWrite has delayed.
const lateWriteDone = "late-write-done"

func runInstance() error {
	var in instance
	err := json.Unmarshal([]byte(os.Getenv(instanceVariable)), &in)
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // it ends with the test
		os.Exit(1)
	}()
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, in.Target)
	if err != nil {
		return err
	}
	database, err := mongo.Connect(options.Client().ApplyURI(in.URI))
	if err != nil {
		return err
	}
	accounts, cfg := configure(client, database.Database(in.Database))
	if in.Bug == noMajority {
		accounts = accounts.Clone(options.Collection().SetWriteConcern(writeconcern.W1()))
	}
	cfg.SaveEvery = in.BatchSize
	cfg.SaveAfter = 50 * time.Millisecond
	cfg.LeaseTTL = 1500 * time.Millisecond
	cfg.Backoff = func() backoff.BackOff { return backoff.NewConstantBackOff(50 * time.Millisecond) }
	l, err := newListener(client, trapped{accounts, in}, cfg)
	if err != nil {
		return err
	}
	return errors.Join(errors.New("the listener has ended"), l.Run(ctx))
}

// trapped is a collection with the traps and the bug of an instance.
type trapped struct {
	accounts *mongo.Collection
	instance
}

func (c trapped) BulkWrite(
	ctx context.Context, writes []mongo.WriteModel, opts ...options.Lister[options.BulkWriteOptions],
) (*mongo.BulkWriteResult, error) {
	if c.Bug == noGuard {
		for _, w := range writes {
			delete(w.(*mongo.UpdateOneModel).Filter.(bson.M), "version")
		}
	}
	if c.waitsAt(beforeWrite) {
		// The listener cancels ctx when it notices that the lease is lost. This is the worse case, in which the write is faster.
		result, err := c.accounts.BulkWrite(context.WithoutCancel(ctx), writes, opts...)
		for err != nil { // the primary has changed
			result, err = c.accounts.BulkWrite(context.WithoutCancel(ctx), writes, opts...)
		}
		fmt.Println(lateWriteDone)
		return result, nil
	}
	result, err := c.accounts.BulkWrite(ctx, writes, opts...)
	if err == nil {
		c.waitsAt(afterWrite)
	}
	return result, err
}

// waitsAt reports whether the trap was set.
func (c trapped) waitsAt(trap string) bool {
	err := os.Remove(filepath.Join(c.Traps, trap))
	if err != nil {
		return false
	}
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	defer signal.Stop(continued)
	fmt.Println(trap)
	<-continued
	return true
}
