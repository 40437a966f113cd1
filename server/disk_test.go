package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// runOn starts a server with its log in a directory. It ends with the test, if it was not closed before.
func runOn(tb testing.TB, dir string) *node {
	tb.Helper()
	network := memnet.New()
	s, err := Start(Config{Listen: network.Listen, DB: dir, Projections: true})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, s.Close()) })
	return &node{Server: s, network: network}
}

// restarted closes the server and starts another one with the same directory.
func (n *node) restarted(tb testing.TB, dir string) *node {
	tb.Helper()
	require.NoError(tb, n.WaitForProjections(tb.Context()))
	require.NoError(tb, n.Close())
	return runOn(tb, dir)
}

// TestARestartKeepsTheLog compares streams, all streams with their positions, metadata, deletes, what a scavenge has
// left, and index streams, which continue.
func TestARestartKeepsTheLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "made", "by the server")
	n := runOn(t, dir)
	p := n.peer(t)
	p.appended("a-1", core.ExpectNoStream, "abc")
	p.appended("a-2", core.ExpectNoStream, "d")
	p.metadata("a-1", `{"$maxCount":2}`)
	p.appended("soft-1", core.ExpectAny, "ef")
	p.delete("soft-1", core.ExpectAny, false)
	p.appended("hard-1", core.ExpectAny, "g")
	p.delete("hard-1", core.ExpectAny, true)
	p.scavenge("admin", "changeit")
	require.NoError(t, n.WaitForProjections(t.Context()))
	at, log, indexes, all := n.core.Store.Tip(), n.everything(t), n.readIndexes(t), p.tail(0)
	scavenged := n.core.Store.ScavengedTo()
	require.Positive(t, scavenged)

	n = n.restarted(t, dir)
	require.NoError(t, n.WaitForProjections(t.Context()))
	at.End += quorum.EpochSize
	require.Equal(t, at, n.core.Store.Tip(), "the start writes only an epoch record")
	require.Equal(t, scavenged, n.core.Store.ScavengedTo())
	require.Equal(t, log, n.everything(t))
	require.Equal(t, indexes, n.readIndexes(t))
	q := n.peer(t)
	require.Equal(t, all, q.tail(0))
	require.Equal(t, []int64{1, 2}, q.forward("a-1", 0, 9).numbers)
	require.Equal(t, messages.ReadStreamNoStream, q.forward("soft-1", 0, 9).result)
	require.Equal(t, messages.ReadStreamStreamDeleted, q.forward("hard-1", 0, 9).result)
	require.Equal(t, messages.WrongExpectedVersion, q.append("a-1", 1, "h").Result)
	require.Equal(t, messages.StreamDeleted, q.append("hard-1", core.ExpectAny, "h").Result)
	require.EqualValues(t, 3, q.appended("a-1", 2, "h").First)
	require.EqualValues(t, 2, q.appended("soft-1", core.ExpectAny, "i").First)
	require.NoError(t, n.WaitForProjections(t.Context()))
	got := data(n.readIndexes(t)["$ce-a"])
	require.Equal(t, append(data(indexes["$ce-a"]), "3@a-1"), got, "each link once")
}

// TestARestartKeepsUsersAndSettings checks that they apply to the first request.
func TestARestartKeepsUsersAndSettings(t *testing.T) {
	dir := t.TempDir()
	n := runOn(t, dir)
	require.Equal(t, users.Success, n.users.Create(administrator, "u", "U", "pw", []string{"g"}))
	require.Equal(t, users.Success, n.users.ChangePassword("admin", "changeit", "changed"))
	require.Equal(t, users.Success, n.users.Disable(administrator, "ops"))
	_, err := n.core.WriteEvent(access.SettingsStream, core.ExpectAny, core.JSONEvent("t", []byte(`{"$userStreamAcl":{"$w":"g"}}`)))
	require.NoError(t, err)

	n = n.restarted(t, dir)
	u, err := n.users.SignIn("u", "pw")
	require.NoError(t, err)
	require.Contains(t, u.Roles, "g")
	_, err = n.users.SignIn("admin", "changed")
	require.NoError(t, err)
	_, err = n.users.SignIn("admin", "changeit")
	require.ErrorIs(t, err, users.ErrUnauthorized)
	_, err = n.users.SignIn("ops", "changeit")
	require.ErrorIs(t, err, users.ErrUnauthorized)
	require.Equal(t, []string{"$User admin", "$User ops", "$User u"}, n.events(t, "$users"), "they are made once")
	require.Equal(t, messages.AccessDenied, n.peer(t).append("s", core.ExpectAny, "a").Result)
	require.True(t, n.core.Access.Allowed(u, "s", access.Write))
}

// Dialects write checkpoints with different event types, and so have earlier releases in the dialect 26.1.
func TestAGroupContinuesAtTheCheckpointOfAnotherDialect(t *testing.T) {
	for _, typ := range []string{"SubscriptionCheckpoint", "$SubscriptionCheckpoint"} {
		for _, g := range []core.Generation{core.Generation41, core.Generation261} {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				n := runOn(t, dir)
				n.peer(t).appended("s", core.ExpectNoStream, "abcd")
				n.group(t, usualGroup("s"))
				_, err := n.core.WriteEvent("$persistentsubscription-s::g-checkpoint", core.ExpectAny, core.JSONEvent(typ, []byte(`"2"`)))
				require.NoError(t, err)
				require.NoError(t, n.Close())

				s, err := Start(Config{Listen: n.network.Listen, DB: dir, NoAuth: true, Dialect: Dialect{generation: g}})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, s.Close()) })
				(&node{Server: s, network: n.network}).peer(t).connect("s", 10).gets(got{subject: "3@s"})
			})
		}
	}
}

// TestARestartKeepsGroups checks their settings, checkpoints and parked messages.
func TestARestartKeepsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := runOn(t, dir)
		p := n.peer(t)
		p.appended("s", core.ExpectNoStream, "abcdef")
		settings := usualGroup("s")
		settings.CheckpointMin, settings.CheckpointMax = 1, 1
		n.group(t, settings)
		m := p.connect("s", 4)
		ids := m.gets(got{subject: "0@s"}, got{subject: "1@s"}, got{subject: "2@s"}, got{subject: "3@s"})
		m.park("why", ids[1])
		m.ack(ids[0], ids[2])
		m.awaitIdle()
		require.Eventually(t, func() bool {
			_, event, err := n.core.View().Event("$persistentsubscription-s::g-checkpoint", -1)
			return err == nil && event != nil && string(core.EventData(event.Encoded)) == "2"
		}, time.Minute, time.Millisecond)

		n = n.restarted(t, dir)
		stats, _ := n.groups.Stats("s", "g")
		require.Equal(t, *settings, stats.Settings)
		m = n.peer(t).connect("s", 10)
		ids = m.gets(got{subject: "3@s"}, got{subject: "4@s"}, got{subject: "5@s"})
		m.ack(ids...)
		require.Equal(t, groupservice.Success, first(n.groups.Replay(adminUser, "s", "g", -1)))
		m.gets(got{"1@s", "0@" + parkedStreamOf("s"), 0})
	})
}

// TestARestartKeepsIDs checks that repeated writes are recognised, with all kinds of expected versions.
func TestARestartKeepsIDs(t *testing.T) {
	dir := t.TempDir()
	n := runOn(t, dir)
	p := n.peer(t)
	p.appended("s", core.ExpectAny, "ab")
	p.appended("t", core.ExpectNoStream, "c")
	p.appended("s", core.ExpectAny, "d")
	n = n.restarted(t, dir)
	p = n.peer(t)
	for _, expected := range []int64{core.ExpectAny, core.ExpectNoStream} {
		a := p.appended("s", expected, "ab")
		require.Equal(t, []int64{0, 1, -1}, []int64{a.First, a.Last, a.Commit})
	}
	require.EqualValues(t, 2, p.appended("s", core.ExpectAny, "d").First)
	require.EqualValues(t, 3, p.appended("s", core.ExpectAny, "c").First, "of another stream")
	require.EqualValues(t, 4, p.appended("s", core.ExpectAny, "c").First, "the first use counts")
}

// TestOnlyOneServerUsesADirectory checks that a second server does not start, and that its error names the reason.
func TestOnlyOneServerUsesADirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		runOn(t, dir)
		_, err := Start(Config{Listen: memnet.New().Listen, DB: dir})
		require.EqualError(t, err, "open database: the directory "+dir+" is already in use by this or another process")

		file := filepath.Join(dir, "no folder")
		require.NoError(t, os.WriteFile(file, nil, 0o600))
		_, err = Start(Config{Listen: memnet.New().Listen, DB: file})
		require.ErrorContains(t, err, file)

		// If the address cannot be used, the directory is not locked.
		other := filepath.Join(dir, "other")
		_, err = Start(Config{TCP: "nowhere:port:1", DB: other})
		require.Error(t, err)
		require.NoError(t, runOn(t, other).Close())
	})
}

// committing is a store whose commits a test controls.
type committing struct {
	store.Store
	commit atomic.Pointer[func(commit func() error) error]
	lost   atomic.Bool // rollbacks fail too
}

// Lend implements store.Lender.
func (c *committing) Lend() store.Store {
	if l, ok := c.Store.(store.Lender); ok {
		return l.Lend()
	}
	return c.Store
}

func (c *committing) Rollback() error {
	if c.lost.Load() {
		return errors.New("and who knows what is on it")
	}
	return c.Store.Rollback()
}

func (c *committing) Commit() error {
	if do := c.commit.Load(); do != nil {
		return (*do)(c.Store.Commit)
	}
	return c.Store.Commit()
}

// startCommitting starts a server whose commits the caller controls.
func startCommitting(cfg Config) (*Server, *committing, error) {
	cfg = cfg.withDefaults()
	log, err := core.OpenStore(cfg.DB)
	if err != nil {
		return nil, nil, err
	}
	c := &committing{Store: log}
	s, err := start(&cfg, c)
	return s, c, err
}

// runCommitting is runOn with a server whose commits the test controls.
func runCommitting(t *testing.T, dir string) (*node, *committing) {
	t.Helper()
	network := memnet.New()
	s, c, err := startCommitting(Config{Listen: network.Listen, DB: dir, Projections: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &node{Server: s, network: network}, c
}

// TestNothingIsAnsweredBeforeItsCommit delays a commit. Until it returns, no write gets a reply and nobody can read the
// events. The writes that arrive meanwhile are committed together.
func TestNothingIsAnsweredBeforeItsCommit(t *testing.T) {
	n, c := runCommitting(t, t.TempDir())
	p, other := n.peer(t), n.peer(t)
	require.NoError(t, n.WaitForProjections(t.Context()))
	entered, release := make(chan struct{}), make(chan struct{})
	var commits atomic.Int64
	hold := func(commit func() error) error {
		if commits.Add(1) == 1 {
			close(entered)
			<-release
		}
		return commit()
	}
	c.commit.Store(&hold)
	id, _ := other.subscribe("s")
	first := p.send(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("a")})
	<-entered
	var rest []messages.ID
	for i := range 100 {
		rest = append(rest, p.send(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events(letters(i))}))
	}
	p.quiet() // only a ping gets a reply
	other.quiet()
	require.Equal(t, messages.ReadStreamNoStream, n.peer(t).forward("s", 0, 9).result)
	close(release)
	require.Equal(t, messages.WriteEventsCompleted, p.reply(first).command)
	for _, id := range rest {
		require.Equal(t, messages.WriteEventsCompleted, p.reply(id).command)
	}
	for i := range int64(101) {
		require.Equal(t, i, other.event(id).Event.Number)
	}
	require.LessOrEqual(t, commits.Load(), int64(4), "100 writes that waited go together, and links behind them")
}

func TestAServerStartsWithoutDiskSpaceForItsEpochRecord(t *testing.T) {
	dir := t.TempDir()
	n := runOn(t, dir)
	n.peer(t).appended("s", core.ExpectAny, "a")
	require.NoError(t, n.Close())

	network := memnet.New()
	cfg := Config{Listen: network.Listen, DB: dir}.withDefaults()
	log, err := core.OpenStore(dir)
	require.NoError(t, err)
	c := &committing{Store: log}
	full := func(func() error) error { return errors.New("no space left on device") }
	c.commit.Store(&full)
	s, err := start(&cfg, c)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	p := (&node{Server: s, network: network}).peer(t)
	require.Equal(t, []int64{0}, p.forward("s", 0, 9).numbers)
	c.commit.Store(nil)
	require.EqualValues(t, 1, p.appended("s", 0, "b").First)
}

// TestADiskThatIsFull checks that writes are refused and leave nothing behind, not even in the memory of the writer,
// and that reads go on. When there is disk space again, the server behaves as if the rejected writes had never been
// sent.
func TestADiskThatIsFull(t *testing.T) {
	dir := t.TempDir()
	n, c := runCommitting(t, dir)
	p := n.adminPeer(t)
	p.appended("s", core.ExpectAny, "a")
	p.metadata("s", `{"$maxCount":10}`)
	open := p.start("tx", core.ExpectAny)
	p.addTo(open, "x")
	require.NoError(t, n.WaitForProjections(t.Context()))
	full := func(func() error) error { return errors.New("no space left on device") }
	c.commit.Store(&full)
	before := n.core.Store.Tip()
	refused := func(r messages.Request) {
		t.Helper()
		a := p.call(r, "admin", "changeit")
		require.Equal(t, messages.BadRequest, a.command)
		require.Equal(t, textNotStored, string(a.body))
	}
	for range 3 {
		refused(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("b")})
		refused(&messages.Append{Stream: "$$s", Expected: core.ExpectAny, Events: []messages.NewEvent{
			{ID: eventID("hide"), Type: core.TypeMetadata, ContentType: 1, Data: []byte(`{"$tb":9223372036854775807}`)},
		}})
		hard := true
		stream, version := "s", core.ExpectAny
		refused(messages.Of(messages.DeleteStream, &pb.DeleteStream{EventStreamId: &stream, ExpectedVersion: &version, HardDelete: &hard}))
		refused(messages.Of(messages.TransactionCommit, &pb.TransactionCommit{TransactionId: &open}))
	}
	require.Equal(t, pb.ScavengeDatabaseCompleted_Failed, p.scavenge("admin", "changeit").GetResult())
	require.Equal(t, groupservice.Failed, managed(func(done groupservice.Done) { n.groups.Create(adminUser, usualGroup("s"), done) }).result)
	require.NotEqual(t, users.Success, n.users.Create(administrator, "u", "U", "pw", nil))
	require.Equal(t, []int64{0}, p.forward("s", 0, 9).numbers)
	require.Equal(t, before, n.core.Store.Tip())

	c.commit.Store(nil)
	require.EqualValues(t, 1, p.appended("s", 0, "b").First, "its number was not used")
	require.EqualValues(t, 2, p.appended("s", core.ExpectAny, "c").First)
	require.Equal(t, []int64{0, 1, 2}, p.forward("s", 0, 9).numbers)
	var m pb.TransactionCommitCompleted
	p.call(messages.Of(messages.TransactionCommit, &pb.TransactionCommit{TransactionId: &open})).into(t, &m)
	require.Equal(t, messages.AccessDenied, m.GetResult(), "what it held is not known any more")
	require.Equal(t, pb.ScavengeDatabaseCompleted_Success, p.scavenge("admin", "changeit").GetResult())
	log := n.everything(t)
	n = n.restarted(t, dir)
	require.Equal(t, log, n.everything(t)[:len(log)])
}

// TestLinksComeWhenThereIsDiskSpace checks that the projections try again.
func TestLinksComeWhenThereIsDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := runCommitting(t, t.TempDir())
		p := n.peer(t)
		require.NoError(t, n.WaitForProjections(t.Context()))
		var count atomic.Int64
		failed := make(chan struct{})
		second := func(commit func() error) error {
			if count.Add(1) == 2 { // the commit of the links
				close(failed)
				return errors.New("no space left on device")
			}
			return commit()
		}
		c.commit.Store(&second)
		p.appended("a-1", core.ExpectAny, "ab")
		<-failed
		require.NoError(t, n.WaitForProjections(t.Context()))
		require.Equal(t, []string{"0@a-1", "1@a-1"}, data(n.readIndexes(t)["$ce-a"]))
		require.NoError(t, n.WaitForProjections(t.Context()), "they have passed their own links")
		require.True(t, strings.HasPrefix(fmt.Sprint(n.projections.States()[0].Progress), "100"))
	})
}

func TestAScavengeThatCannotStartIsNotRunning(t *testing.T) {
	n, c := runCommitting(t, dbDir(t))
	full := func(func() error) error { return errors.New("no space left on device") }
	c.commit.Store(&full)
	require.Equal(t, pb.ScavengeDatabaseCompleted_Failed, n.peer(t).scavenge("admin", "changeit").GetResult())
	require.Empty(t, n.core.Scavenging())
}
