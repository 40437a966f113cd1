//go:build linux

package mongodb

import (
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/goeventstore/eventstore"
)

type fault struct {
	name   string
	inject func(*fire)
}

var faults = []fault{
	killAfterWrite, killInstances, freezeBeforeWrite, refuseWrite, loseReply, missWriteConcern, killPrimary, rollBack, restoreBackup,
}

var killAfterWrite = fault{"an instance is killed between a write and its checkpoint", func(g *fire) {
	i := g.trap(afterWrite)
	g.kill(i)
	g.start(i)
}}

var killInstances = fault{"all instances are killed at a random moment", func(g *fire) {
	g.feedAndPause()
	g.killAll()
	g.startAll()
}}

var freezeBeforeWrite = fault{"an instance freezes, and writes after its successor has handled later events", func(g *fire) {
	frozen := g.processes[g.trap(beforeWrite)].Process.Process
	require.NoError(g.tb, frozen.Signal(syscall.SIGSTOP))
	g.feed()
	g.awaitCheckpoint()
	require.NoError(g.tb, frozen.Signal(syscall.SIGCONT))
	g.awaitLine(lateWriteDone)
}}

// The batch is applied in part, and then repeated one event at a time. Later events of the account must wait for the held one.
var refuseWrite = fault{"MongoDB refuses a write until a fix is deployed", func(g *fire) {
	id := fmt.Sprint(g.random.IntN(len(g.want)))
	g.refuse(bson.M{"_id": id, "version": g.want[id].Version + 3})
	g.deposit(id, 1, 20, 300, 4000)
	g.feed()
	await(g.tb, "a held key", func() bool { return len(g.failures()) > 0 })
	g.deposit(id, 50_000)
	g.awaitWrite(g.set.awaitHealth(g.tb))
	g.refuse()
	g.killAll()
	g.startAll()
	g.awaitCheckpoint()
}}

var loseReply = fault{"the connection breaks after the first write of a batch, and the driver retries", func(g *fire) {
	g.failWrites("onPrimaryTransactionalWrite", 1, bson.M{"closeConnection": true})
}}

var missWriteConcern = fault{"writes are applied but reported as failed, more often than OnFailure allows", func(g *fire) {
	failure := bson.M{"code": 64, "errmsg": "waiting for replication timed out"}
	g.failWrites("failCommand", 8, bson.M{"failCommands": bson.A{"update"}, "writeConcernError": failure})
	g.awaitWrite(g.set.awaitHealth(g.tb))
	require.Empty(g.tb, g.failures(), "an outage must hold no key")
}}

var killPrimary = fault{"the primary is killed at a random moment", func(g *fire) {
	primary := g.set.awaitHealth(g.tb)
	g.feedAndPause()
	primary.kill()
	g.feed()
	g.awaitCheckpoint()
	primary.start(g.tb)
}}

var rollBack = fault{"the primary is killed with writes that no secondary has", func(g *fire) {
	const stop = "stopReplProducer"
	g.awaitCheckpoint()
	primary := g.set.awaitHealth(g.tb)
	secondaries := slices.DeleteFunc(slices.Clone(g.set.members), func(m *member) bool { return m == primary })
	for _, m := range secondaries {
		m.setFailPoint(g.tb, stop, "alwaysOn", bson.M{})
	}
	g.awaitWrite(primary)
	g.feed()
	if g.instance.Bug == noMajority { // with a majority, the checkpoint cannot move now
		g.awaitCheckpoint()
	}
	primary.kill()
	for _, m := range secondaries {
		m.setFailPoint(g.tb, stop, "off", bson.M{})
	}
	g.feed()
	g.awaitCheckpoint()
	primary.start(g.tb)
}}

// The backup is taken while the listener writes, so its documents need not be from one moment.
var restoreBackup = fault{"a backup of MongoDB is restored, and the checkpoint is moved back", func(g *fire) {
	g.feedAndPause()
	cursor, err := g.accounts.Find(g.tb.Context(), bson.M{})
	require.NoError(g.tb, err)
	var backup []bson.D
	require.NoError(g.tb, cursor.All(g.tb.Context(), &backup))
	g.feed()
	g.awaitCheckpoint()
	g.killAll()
	_, err = g.accounts.DeleteMany(g.tb.Context(), bson.M{})
	require.NoError(g.tb, err)
	_, err = g.accounts.InsertMany(g.tb.Context(), backup)
	require.NoError(g.tb, err)
	require.False(g.tb, maps.Equal(g.documents(), g.want), "the backup must lack events")
	require.NoError(g.tb, g.cfg.Store.Save(g.tb.Context(), g.cfg.Name, eventstore.Start))
	g.startAll()
}}

// feedAndPause returns while the active instance is likely to be writing.
func (g *fire) feedAndPause() {
	for range 3 {
		g.feed()
	}
	time.Sleep(time.Duration(g.random.IntN(80)) * time.Millisecond)
}

// awaitWrite opens an account, and waits until the member has its document.
func (g *fire) awaitWrite(m *member) {
	id := fmt.Sprint(len(g.want))
	g.deposit(id, 1)
	accounts := m.direct.Database(g.instance.Database).Collection(g.accounts.Name())
	await(g.tb, "a write", func() bool { return accounts.FindOne(g.tb.Context(), bson.M{"_id": id}).Err() == nil })
}

// failWrites returns when a fail point of the primary has hit that many writes.
func (g *fire) failWrites(failPoint string, times int64, data bson.M) {
	primary := g.set.awaitHealth(g.tb)
	before := primary.setFailPoint(g.tb, failPoint, bson.M{"times": times}, data)
	g.feed()
	await(g.tb, failPoint, func() bool { return primary.hasFailed(g.tb, failPoint, before+times) })
}
