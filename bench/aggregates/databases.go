package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"go.etcd.io/bbolt"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/npm"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// newName returns a name for the file or the tables of a run.
func newName() string { return fmt.Sprint("run", time.Now().UnixNano()) }

func openBolt(folder string) (storage, error) {
	db, err := bbolt.Open(filepath.Join(folder, newName()), 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		return storage{}, err
	}
	s, err := boltstorage.New(db, "bank")
	if err != nil {
		return storage{}, errors.Join(err, db.Close())
	}
	return storage{s, s, db.Close, nil}, nil
}

func openSQL(ctx context.Context, d sqlstore.Dialect, driver, source string) (storage, error) {
	db, err := sql.Open(driver, source)
	if err != nil {
		return storage{}, err
	}
	db.SetMaxOpenConns(connections)
	db.SetMaxIdleConns(connections) // with the default of 2, most transactions would need a new connection
	s, err := sqlstorage.New(ctx, db, d, newName())
	if err != nil {
		return storage{}, errors.Join(err, db.Close())
	}
	return storage{s, s, db.Close, nil}, nil
}

// connections is the size of the pool for an SQL database.
const connections = 16

// startDynalite installs and starts dynalite, a DynamoDB for tests.
func startDynalite(ctx context.Context, folder string) (url string, stop func() error, err error) {
	_, file, _, _ := runtime.Caller(0) // the program can run in any directory
	source := filepath.Join(filepath.Dir(file), "../../eventsrc/dynamostorage/testdata/dynalite")
	modules, err := npm.Install(ctx, source)
	if err != nil {
		return "", nil, fmt.Errorf("cannot install dynalite; install node and npm first: %w", err)
	}
	cmd := exec.Command("node", source+"/server.js", filepath.Join(folder, "dynalite")) //nolint:gosec,noctx // see startProcess
	cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
	port, stop, err := startProcess(ctx, cmd, "")
	return "http://127.0.0.1:" + port, stop, err
}

func openDynamo(ctx context.Context, url string) (storage, error) {
	client := dynamodb.New(dynamodb.Options{
		Region: "eu-central-1", BaseEndpoint: &url, Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
		}),
	})
	table := newName()
	s := dynamostorage.New(client, table)
	return storage{s, s, func() error { return nil }, nil}, dynamostorage.CreateTable(ctx, client, table)
}
