//go:build linux

package mongodb

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// hangTimeout only ends a test that hangs.
const hangTimeout = 90 * time.Second

func await(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	deadline := time.Now().Add(hangTimeout)
	for !holds() {
		require.True(tb, time.Now().Before(deadline), "waited too long for %s", what)
		time.Sleep(20 * time.Millisecond)
	}
}

// replicaSet is a replica set on loopback.
type replicaSet struct {
	members []*member
	uri     string
	client  *mongo.Client
}

// member is a mongod, which keeps its port and its data when it starts again.
type member struct {
	address, folder string
	cmd             *exec.Cmd
	ended           chan struct{} // closed when cmd has ended
	direct          *mongo.Client
}

// runReplicaSet starts a replica set that ends with the test, and returns when it has a primary.
func runReplicaSet(tb testing.TB, size int) *replicaSet {
	tb.Helper()
	testenv.FullLaneOnly(tb)
	_, err := exec.LookPath("mongod")
	if err != nil {
		testenv.Missing(tb, fmt.Errorf("install MongoDB, such as the package mongodb of conda-forge: %w", err))
	}
	s := new(replicaSet)
	var addresses []string
	var configs bson.A
	for i := range size {
		m := &member{address: freeport.Address(tb), folder: tb.TempDir()}
		m.start(tb)
		tb.Cleanup(m.kill)
		m.direct = connect(tb, "mongodb://"+m.address+"/?directConnection=true")
		s.members = append(s.members, m)
		addresses = append(addresses, m.address)
		configs = append(configs, bson.M{"_id": i, "host": m.address})
	}
	settings := bson.M{"electionTimeoutMillis": 3000, "heartbeatIntervalMillis": 500}
	config := bson.M{"_id": "test", "members": configs, "settings": settings}
	require.NoError(tb, s.members[0].run(tb, bson.D{{Key: "replSetInitiate", Value: config}}).Err())
	s.awaitHealth(tb)
	s.uri = "mongodb://" + strings.Join(addresses, ",") + "/?replicaSet=test"
	s.client = connect(tb, s.uri)
	return s
}

func connect(tb testing.TB, uri string) *mongo.Client {
	tb.Helper()
	client, err := mongo.Connect(options.Client().ApplyURI(uri).SetServerSelectionTimeout(hangTimeout))
	require.NoError(tb, err)
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Second)
		defer cancel()
		_ = client.Disconnect(ctx) // the member may be down
	})
	return client
}

// awaitHealth waits until one member is the primary and all others are secondaries, and returns the primary.
func (s *replicaSet) awaitHealth(tb testing.TB) *member {
	tb.Helper()
	var primary *member
	await(tb, "a primary and its secondaries", func() bool {
		primary = nil
		secondaries := 0
		for _, m := range s.members {
			var hello struct{ IsWritablePrimary, Secondary bool }
			err := m.run(tb, bson.D{{Key: "hello", Value: 1}}).Decode(&hello)
			switch {
			case err != nil:
				return false
			case hello.IsWritablePrimary:
				primary = m
			case hello.Secondary:
				secondaries++
			}
		}
		return primary != nil && secondaries == len(s.members)-1
	})
	return primary
}

// start returns when the member listens.
func (m *member) start(tb testing.TB) {
	tb.Helper()
	host, port, err := net.SplitHostPort(m.address)
	require.NoError(tb, err)
	log, err := os.Create(filepath.Join(m.folder, "log"))
	require.NoError(tb, err)
	defer func() { require.NoError(tb, log.Close()) }()
	cmd := exec.CommandContext(context.WithoutCancel(tb.Context()), "mongod", "--replSet", "test", "--dbpath", m.folder,
		"--bind_ip", host, "--port", port, "--nounixsocket", "--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "200",
		"--setParameter", "enableTestCommands=1", "--setParameter", "diagnosticDataCollectionEnabled=false")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test that times out runs no cleanup
	require.NoError(tb, cmd.Start())
	ended := make(chan struct{})
	m.cmd, m.ended = cmd, ended
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	await(tb, "the start of mongod", func() bool {
		said, err := os.ReadFile(log.Name())
		require.NoError(tb, err)
		select {
		case <-ended:
			tb.Fatalf("mongod has ended:\n%s", said[max(0, len(said)-4000):])
		default:
		}
		return bytes.Contains(said, []byte("Waiting for connections"))
	})
}

func (m *member) kill() {
	_ = m.cmd.Process.Kill()
	<-m.ended
}

func (m *member) run(tb testing.TB, command bson.D) *mongo.SingleResult {
	tb.Helper()
	return m.direct.Database("admin").RunCommand(tb.Context(), command)
}

// setFailPoint configures one of the faults that mongod has for tests, and returns how often that has happened so far.
func (m *member) setFailPoint(tb testing.TB, name string, mode any, data bson.M) int64 {
	tb.Helper()
	var reply struct{ Count int64 }
	command := bson.D{{Key: "configureFailPoint", Value: name}, {Key: "mode", Value: mode}, {Key: "data", Value: data}}
	require.NoError(tb, m.run(tb, command).Decode(&reply))
	return reply.Count
}

// hasFailed reports whether a fault has happened that often.
func (m *member) hasFailed(tb testing.TB, name string, times int64) bool {
	tb.Helper()
	command := bson.D{{Key: "waitForFailPoint", Value: name}, {Key: "timesEntered", Value: times}, {Key: "maxTimeMS", Value: 200}}
	return m.run(tb, command).Err() == nil
}
