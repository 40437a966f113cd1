package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

// disk stores the account balances in a bbolt file, together with the listener's checkpoint and the run's settings.
type disk struct {
	*bbolt.DB
	checkpoints *boltstore.Store
}

var (
	accountBucket = []byte("accounts") // account name to JSON; the bucket's built-in counter counts the applied events
	runBucket     = []byte("run")      // holds the run's settings as JSON, under planKey
	planKey       = []byte("plan")
)

// The listener's checkpoint is stored in this bbolt bucket, under this name.
const (
	checkpointBucket = "checkpoints"
	checkpointName   = "balances"
)

func openDisk(dir string) (*disk, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}

	path := filepath.Join(dir, "bank.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, fmt.Errorf("%s is open in another process", path)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}

	checkpoints, err := boltstore.New(db, checkpointBucket)
	if err != nil {
		_ = db.Close()
		return nil, err
	}
	return &disk{db, checkpoints}, nil
}

// startOrResume saves the given settings on the first start, and loads the saved ones after a restart. It returns them
// with the number of events processed so far. It fails if a command-line flag contradicts the saved settings. Only the
// flags that the user passed count, and the parameter "set" lists their names.
func (d *disk) startOrResume(p plan, set map[string]bool) (stored plan, projected int, err error) {
	stored = p
	err = d.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{accountBucket, runBucket} {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}

		if v := tx.Bucket(runBucket).Get(planKey); v != nil {
			return json.Unmarshal(v, &stored)
		}

		v, err := json.Marshal(p)
		if err != nil {
			return err
		}
		return tx.Bucket(runBucket).Put(planKey, v)
	})
	if err != nil {
		return p, 0, err
	}

	seedDiffers := set["seed"] && p.Seed != stored.Seed
	eventsDiffer := set["events"] && p.Events != stored.Events
	if seedDiffers || eventsDiffer {
		return p, 0, fmt.Errorf("%s contains a run with -seed %d -events %d: use these values or another directory",
			filepath.Dir(d.Path()), stored.Seed, stored.Events)
	}

	projected, err = d.applied()
	return stored, projected, err
}

// applied returns the number of events that the read model has handled.
func (d *disk) applied() (n int, err error) {
	err = d.View(func(tx *bbolt.Tx) error {
		n = int(tx.Bucket(accountBucket).Sequence())
		return nil
	})
	return n, err
}

// follow updates the stored balances as events arrive, until it has processed p.Events of them in total. It saves the
// balances and its position in the log in one transaction, so each event is applied exactly once.
func (d *disk) follow(ctx context.Context, client *eventstore.Client, p plan) error {
	applied, err := d.applied()
	if err != nil || applied == p.Events { // an earlier run may have handled all events
		return err
	}

	l, err := d.newListener(client, p)
	if err != nil {
		return err
	}
	err = d.resetIfOutdated(ctx, l)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func (d *disk) newListener(client *eventstore.Client, p plan) (*listener.Listener, error) {
	var l *listener.Listener
	cfg := listener.Config{
		Name:      checkpointName,
		Stream:    eventstore.AllStreams,
		Where:     eventstore.Category(p.Category),
		SaveEvery: batchSize,
	}
	l, err := listener.NewTx(client, cfg, d.checkpoints, func(_ context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
		n, err := tx.Bucket(accountBucket).NextSequence()
		if err != nil {
			return err
		}
		if int(n) == p.Events {
			l.Stop()
		}
		return apply(tx, e.Event)
	})
	return l, err
}

// resetIfOutdated deletes the balances and the checkpoint if an old version of this program saved them. We cannot
// resume from its checkpoint, which is an event number in one stream. We need a position in the server's global log.
func (d *disk) resetIfOutdated(ctx context.Context, l *listener.Listener) error {
	at, err := d.checkpoints.Load(ctx, checkpointName)
	if errors.Is(err, listener.ErrNoCheckpoint) {
		return nil
	}
	_, isNumber := at.Number()
	if err != nil || !isNumber {
		return err
	}

	return listener.Reset(ctx, l, func(_ context.Context, tx *bbolt.Tx) error { return deleteAccounts(tx) })
}

func deleteAccounts(tx *bbolt.Tx) error {
	err := tx.DeleteBucket(accountBucket)
	if err != nil {
		return err
	}
	_, err = tx.CreateBucket(accountBucket)
	return err
}

// apply updates the stored account that an event belongs to.
func apply(tx *bbolt.Tx, e *eventstore.Event) error {
	var m movement
	if err := e.Decode(&m); err != nil {
		return err
	}

	var a account
	bucket, key := tx.Bucket(accountBucket), []byte(m.Account)
	if v := bucket.Get(key); v != nil {
		if err := json.Unmarshal(v, &a); err != nil {
			return err
		}
	}

	a.apply(e.Type, m)
	v, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return bucket.Put(key, v)
}

func (d *disk) accounts() (map[string]*account, error) {
	accounts := make(map[string]*account)
	err := d.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(accountBucket).ForEach(func(k, v []byte) error {
			a := new(account)
			accounts[string(k)] = a
			return json.Unmarshal(v, a)
		})
	})
	return accounts, err
}
