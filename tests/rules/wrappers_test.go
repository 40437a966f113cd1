package rules

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/typed"
)

// A wrapper that hides an optional interface either works the same or is refused; see docs/maintainers/wrappers.md.
// Each row runs with the bare value and with the wrapped one, and makes the same checks unless the wrapper is refused.
func TestAWrapperLosesNothingSilently(t *testing.T) {
	for name, run := range map[string]func(*testing.T, wrapMode){
		"the old storage has metadata":          wrapMetadata(wrapMode.storage, wrapNothing),
		"the new storage takes metadata":        wrapMetadata(wrapNothing, wrapMode.storage),
		"the old storage is a Join":             wrapMetadata(wrapInJoin, wrapNothing),
		"the new storage is a Join":             wrapMetadata(wrapNothing, wrapInJoin),
		"both storages rename their streams":    wrapRenamedMetadata,
		"the old storage reads another stream":  wrapUnrelatedMetadata,
		"the old storage reads a similar one":   wrapAmbiguousMetadata,
		"a stream has only metadata":            wrapOnlyMetadata,
		"a stream is truncated":                 wrapTruncated,
		"a stream has several pages":            wrapPages,
		"an aggregate is deleted":               wrapDeleted(nil),
		"an aggregate with an ACL is deleted":   wrapDeleted(&eventstore.ACL{Read: []string{"bank"}}),
		"MultiAppender":                         wrapMultiAppender,
		"Rewriter":                              wrapRewriter,
		"StreamKeys misses a key":               wrapMissingKey(func(k typed.Keys) typed.Keys { return k }),
		"StreamKeys misses a key under a cache": wrapMissingKey(func(k typed.Keys) typed.Keys { return typed.CachedKeys(k, time.Hour) }),
		"CachedKeys caches":                     wrapCachedKey,
		"CachedKeys detects a copy":             wrapErasedCopy,
		"CachedKeys learns of an erasure":       wrapErasedKey,
		"Gossip means a cluster":                wrapOldCluster,
		"Gossip finds the leader":               wrapNewLeader,
		"Gossip detects a partition":            wrapPartition(wrapMode.resolver),
		"Gossip detects it without IsCutOff":    wrapPartition(wrapMode.memberResolver),
		"a hook":                                wrapHook,
		"a connection":                          wrapConnection,
	} {
		for modeName, mode := range map[string]wrapMode{"bare": false, "wrapped": true} {
			t.Run(name+"/"+modeName, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { run(t, mode) })
			})
		}
	}
}

// wrapMode is true if a row wraps its value. Its methods return the value to use.
type wrapMode bool

func wrapIf[T any](m wrapMode, bare, wrapped T) T {
	if m {
		return wrapped
	}
	return bare
}

func (m wrapMode) storage(s eventsrc.Storage) eventsrc.Storage {
	return wrapIf[eventsrc.Storage](m, s, struct{ eventsrc.Storage }{s})
}

func (m wrapMode) lister(c *eventstore.Client) eventsrc.Lister {
	s := eventsrc.On(c).(eventsrc.Lister)
	return wrapIf[eventsrc.Lister](m, s, struct{ eventsrc.Lister }{s})
}

func (m wrapMode) keys(k typed.Keys) typed.Keys {
	return wrapIf[typed.Keys](m, k, struct{ typed.Keys }{k})
}

func (m wrapMode) resolver(g *cluster.Gossip) cluster.Resolver {
	return wrapIf[cluster.Resolver](m, g, struct{ cluster.Resolver }{g})
}

// wrapMembers has the methods that the comment of WithResolver names.
type wrapMembers interface {
	cluster.Resolver
	Leader(ctx context.Context, not ...string) (string, error)
	Failed(addr string, connected bool)
}

func (m wrapMode) memberResolver(g *cluster.Gossip) cluster.Resolver {
	return wrapIf[cluster.Resolver](m, g, struct{ wrapMembers }{g})
}

func wrapNothing(_ wrapMode, s eventsrc.Storage) eventsrc.Storage { return s }

func wrapInJoin(m wrapMode, s eventsrc.Storage) eventsrc.Storage {
	return m.storage(eventsrc.Join(s, eventsrc.Memory()))
}

func wrapServer(t *testing.T) *eventstore.Client {
	t.Helper()
	return eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, quiet)
}

func wrapEvents(n int) []eventstore.EventData {
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.JSONEvent("opened", i)
	}
	return events
}

var wrapRules = eventstore.StreamMetadata{
	ACL:      &eventstore.ACL{Read: []string{"bank"}},
	MaxCount: 9,
	Custom:   map[string]json.RawMessage{"a": []byte("1")},
}

// wrapOldServer returns a client of a server on which a stream has wrapRules and n events.
func wrapOldServer(t *testing.T, stream string, n int) *eventstore.Client {
	t.Helper()
	c := wrapServer(t)
	_, err := c.SetMetadata(t.Context(), stream, eventstore.Any, wrapRules)
	require.NoError(t, err)
	_, err = c.Append(t.Context(), stream, eventstore.Any, wrapEvents(n))
	require.NoError(t, err)
	return c
}

func wrapRequireRules(t *testing.T, c *eventstore.Client, stream string) {
	t.Helper()
	m, err := c.Metadata(t.Context(), stream)
	require.NoError(t, err)
	copied := eventstore.StreamMetadata{ACL: m.ACL, MaxCount: m.MaxCount, Custom: m.Custom}
	require.Equal(t, wrapRules, copied)
}

func wrapMetadata(older, newer func(wrapMode, eventsrc.Storage) eventsrc.Storage) func(*testing.T, wrapMode) {
	return func(t *testing.T, m wrapMode) {
		to, from := wrapServer(t), wrapOldServer(t, "account-7", 2)
		both := eventsrc.Join(newer(m, eventsrc.On(to)), older(m, eventsrc.On(from)))

		_, err := both.Append(t.Context(), "account-7", 1, wrapEvents(1))
		require.NoError(t, err)
		wrapRequireRules(t, to, "account-7")
	}
}

// wrapTenant is a storage that renames its streams.
type wrapTenant struct {
	eventsrc.Storage
	prefix string
}

func (s wrapTenant) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	return s.Storage.ReadPage(ctx, s.prefix+stream, from, count)
}

func (s wrapTenant) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	return s.Storage.Append(ctx, s.prefix+stream, expected, events)
}

func (s wrapTenant) TruncateBefore(ctx context.Context, stream string, number int64) error {
	return s.Storage.TruncateBefore(ctx, s.prefix+stream, number)
}

// wrapDeleted deletes one account and lets another lose its events. The wrapper also renames their streams, and a view
// without it must tell the two apart as well.
func wrapDeleted(acl *eventstore.ACL) func(*testing.T, wrapMode) {
	return func(t *testing.T, m wrapMode) {
		ctx, client := t.Context(), wrapServer(t)
		newView := func(storage eventsrc.Storage, category string) *eventsrc.View[int, int] {
			stream := eventsrc.NewStream(storage, category, typed.NewRegistry[int](typed.JSON[int]("counted")))
			return eventsrc.NewView(stream, eventsrc.ViewConfig[int, int]{Evolve: func(n int, _ typed.Event[int]) int { return n + 1 }})
		}
		bare := newView(eventsrc.On(client), "north_account")
		accounts := wrapIf(m, bare, newView(wrapTenant{eventsrc.On(client), "north_"}, "account"))
		count := func(eventsrc.State[int]) ([]int, error) { return []int{1}, nil }
		for _, key := range []string{"deleted", "lost"} {
			_, err := client.SetMetadata(ctx, "north_account-"+key, eventstore.Any, eventstore.StreamMetadata{ACL: acl})
			require.NoError(t, err)
			_, err = accounts.UpdateState(ctx, key, count)
			require.NoError(t, err)
		}

		require.NoError(t, accounts.Delete(ctx, "deleted", count))
		require.NoError(t, client.TruncateBefore(ctx, "north_account-lost", 1))

		for key, want := range map[string]bool{"deleted": true, "lost": false} {
			for _, view := range []*eventsrc.View[int, int]{accounts, bare} {
				isDeleted, err := view.IsDeleted(ctx, key)
				require.NoError(t, err)
				require.Equal(t, want, isDeleted, key)
			}
			metadata, err := client.Metadata(ctx, "north_account-"+key)
			require.NoError(t, err)
			require.Equal(t, acl, metadata.ACL, key)
		}
	}
}

func wrapRenamedMetadata(t *testing.T, m wrapMode) {
	to, from := wrapServer(t), wrapOldServer(t, "old_account-7", 2)
	both := eventsrc.Join(wrapTenant{m.storage(eventsrc.On(to)), "new_"}, wrapTenant{m.storage(eventsrc.On(from)), "old_"})

	_, err := both.Append(t.Context(), "account-7", 1, wrapEvents(1))
	require.NoError(t, err)
	wrapRequireRules(t, to, "new_account-7")
}

// wrapGuarded is a storage that loads permissions from a server before each read.
type wrapGuarded struct {
	eventsrc.Storage
	permissions string // the stream
}

func (s wrapGuarded) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	if page, err := s.Storage.ReadPage(ctx, s.permissions, 0, 100); err != nil {
		return page, err
	}
	return s.Storage.ReadPage(ctx, stream, from, count)
}

func wrapUnrelatedMetadata(t *testing.T, m wrapMode) {
	to, from := wrapServer(t), eventsrc.On(wrapOldServer(t, "permissions", 1))
	both := eventsrc.Join(eventsrc.On(to), wrapIf[eventsrc.Storage](m, from, wrapGuarded{from, "permissions"}))

	_, err := both.Append(t.Context(), "account-7", eventstore.NoStream, wrapEvents(1))
	require.NoError(t, err)
	metadata, err := to.Metadata(t.Context(), "account-7")
	require.NoError(t, err)
	require.Equal(t, eventstore.NoStream, metadata.Version)
}

func wrapAmbiguousMetadata(t *testing.T, m wrapMode) {
	const permissions = "permissions_account-7"
	to, from := wrapServer(t), eventsrc.On(wrapOldServer(t, permissions, 1))
	both := eventsrc.Join(eventsrc.On(to), wrapIf[eventsrc.Storage](m, from, wrapGuarded{from, permissions}))

	_, err := both.Append(t.Context(), "account-7", eventstore.NoStream, wrapEvents(1))
	require.ErrorIs(t, err, wrapIf(m, nil, errors.ErrUnsupported))
}

// wrapErrors runs a sequence to its end, and returns its errors.
func wrapErrors[T any](all iter.Seq2[T, error]) (joined error) {
	for _, err := range all {
		joined = errors.Join(joined, err)
	}
	return joined
}

func wrapOnlyMetadata(t *testing.T, m wrapMode) {
	to, from := wrapServer(t), wrapOldServer(t, "account-7", 0)

	require.NoError(t, wrapErrors(eventsrc.CopyStreams(t.Context(), eventsrc.On(to), m.lister(from), "account")))
	wrapRequireRules(t, to, "account-7")
}

func wrapTruncated(t *testing.T, m wrapMode) {
	to, from := wrapServer(t), wrapOldServer(t, "account-7", 3)
	require.NoError(t, from.TruncateBefore(t.Context(), "account-7", 2))

	err := wrapErrors(eventsrc.CopyStreams(t.Context(), eventsrc.On(to), m.lister(from), "account"))
	require.ErrorIs(t, err, wrapIf(m, nil, eventsrc.ErrTruncated))
}

func wrapPages(t *testing.T, m wrapMode) {
	const count = 1200
	to, from := wrapServer(t), wrapServer(t)
	events := wrapEvents(count)
	_, err := to.Append(t.Context(), "account-7", eventstore.Any, events)
	require.NoError(t, err)
	events[count-1] = wrapEvents(1)[0]
	_, err = from.Append(t.Context(), "account-7", eventstore.Any, append(events, wrapEvents(1)...))
	require.NoError(t, err)

	// CopyStreams reads all pages of the new storage to compare their events.
	err = wrapErrors(eventsrc.CopyStreams(t.Context(), m.storage(eventsrc.On(to)), wrapMode(true).lister(from), "account"))
	require.ErrorContains(t, err, fmt.Sprintf("event %d of", count-1))
}

func wrapMultiAppender(t *testing.T, m wrapMode) {
	_, err := eventsrc.Transact(t.Context(), m.storage(eventsrc.Memory()), func(*eventsrc.Tx) error { return nil })
	require.ErrorIs(t, err, wrapIf(m, nil, errors.ErrUnsupported))
}

func wrapRewriter(t *testing.T, m wrapMode) {
	storage := m.storage(eventsrc.Memory())
	_, err := storage.Append(t.Context(), "account-7", eventstore.Any, wrapEvents(1))
	require.NoError(t, err)
	page, err := storage.ReadPage(t.Context(), "account-7", 0, 1)
	require.NoError(t, err)

	err = eventsrc.UnsafeRewrite(t.Context(), storage, *page.Events[0].Event, wrapEvents(1)[0])
	require.ErrorIs(t, err, wrapIf(m, nil, errors.ErrUnsupported))
}

type wrapRegistered struct {
	Customer int
	Name     string `personal:"Customer"`
}

var (
	wrapRegistry = typed.NewRegistry[any](typed.JSON[wrapRegistered]("registered"))
	wrapAnn      = wrapRegistered{Customer: 7, Name: "Ann"}
)

// wrapSealed returns wrapAnn as an encrypted event.
func wrapSealed(t *testing.T, keys typed.Keys) eventstore.ResolvedEvent {
	t.Helper()
	d := wrapRegistry.Personal(keys).Encode(wrapAnn)[0]
	require.NoError(t, d.Err())
	return eventstore.ResolvedEvent{Event: &eventstore.Event{Type: d.Type, JSON: true, Data: d.Data}}
}

func wrapIsErased(ctx context.Context, t *testing.T, keys typed.Keys, e eventstore.ResolvedEvent) bool {
	t.Helper()
	decoded, err := wrapRegistry.Personal(keys).WithContext(ctx).Decode(e)
	require.NoError(t, err)
	return decoded.Erased
}

func wrapMissingKey(cache func(typed.Keys) typed.Keys) func(*testing.T, wrapMode) {
	return func(t *testing.T, m wrapMode) {
		c := wrapServer(t)
		open := func(prefix string) typed.Keys { return m.keys(cache(m.keys(typed.StreamKeys(c, prefix)))) }
		right := open("person")
		e := wrapSealed(t, right)

		_, err := wrapRegistry.Personal(open("persons")).Decode(e)
		require.ErrorIs(t, err, typed.ErrKeyMissing)

		// A key is not missing if another store of the wrapper has it, or has erased it.
		both := wrapFallback{open("persons"), right}
		require.False(t, wrapIsErased(t.Context(), t, both, e))
		require.NoError(t, right.Erase(t.Context(), "7"))
		require.True(t, wrapIsErased(t.Context(), t, both, e))
	}
}

// wrapFallback is a key store that also looks in an older one.
type wrapFallback struct {
	typed.Keys
	older typed.Keys
}

func (f wrapFallback) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	if k, found, err := f.Keys.Find(ctx, person); found || err != nil {
		return k, found, err
	}
	return f.older.Find(ctx, person)
}

// wrapErasedElsewhere reads an event through a cache with ctx. Then it erases the key as another process would.
func wrapErasedElsewhere(ctx context.Context, t *testing.T, m wrapMode) (typed.Keys, eventstore.ResolvedEvent) {
	t.Helper()
	stored := typed.MemoryKeys()
	keys := m.keys(typed.CachedKeys(stored, time.Minute))
	e := wrapSealed(t, keys)

	require.False(t, wrapIsErased(ctx, t, keys, e))
	require.NoError(t, stored.Erase(ctx, "7"))
	return keys, e
}

func wrapCachedKey(t *testing.T, m wrapMode) {
	keys, e := wrapErasedElsewhere(t.Context(), t, m)

	require.False(t, wrapIsErased(t.Context(), t, keys, e))
	time.Sleep(time.Minute)
	require.True(t, wrapIsErased(t.Context(), t, keys, e))
}

func wrapErasedCopy(t *testing.T, m wrapMode) {
	keys, _ := wrapErasedElsewhere(t.Context(), t, m)

	written := wrapRegistry.Personal(keys).EncodeContext(typed.TrackKeys(t.Context()), wrapAnn)
	require.ErrorIs(t, written[0].Err(), typed.ErrErased)

	_, found, err := keys.Find(t.Context(), "7")
	require.NoError(t, err)
	require.False(t, found, "a refused write creates no key")
}

func wrapErasedKey(t *testing.T, m wrapMode) {
	ctx := typed.TrackKeys(t.Context())
	keys, e := wrapErasedElsewhere(ctx, t, m)

	written := wrapRegistry.Personal(keys).EncodeContext(ctx, wrapRegistered{Customer: 8, Name: "Ann"})
	require.ErrorIs(t, written[0].Err(), typed.ErrErased)
	require.True(t, wrapIsErased(t.Context(), t, keys, e))
}

// wrapCluster starts a cluster, and returns a client whose resolver is the result of wrap.
func wrapCluster(
	t *testing.T, prefer cluster.Preference, wrap func(*cluster.Gossip) cluster.Resolver,
) (*eventstoretest.ClusterServer, *eventstore.Client) {
	t.Helper()
	nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
	target, err := eventstore.ParseTarget(nodes.URL())
	require.NoError(t, err)

	gossip, err := cluster.NewGossip(cluster.Config{
		Seeds:      strings.Split(target.Addr, ","),
		Preference: prefer,
		GRPC:       strings.Contains(nodes.URL(), "+discover"),
		Dial:       nodes.Dial,
	})
	require.NoError(t, err)
	return nodes, nodes.Client(t, quiet, eventstore.WithPreference(prefer), eventstore.WithResolver(wrap(gossip)))
}

// A cluster before 23.10 can store half a request, so a client must not merge the appends of several callers.
func wrapOldCluster(t *testing.T, m wrapMode) {
	nodes, c := wrapCluster(t, cluster.Leader, m.resolver)
	require.Equal(t, private.Session(nodes.Client(t)).Batches(), private.Session(c).Batches())
}

// wrapRequireMove checks that an idle client leaves its node after a change in the cluster.
func wrapRequireMove(t *testing.T, c *eventstore.Client, change func()) {
	t.Helper()
	before := c.State()
	change()
	time.Sleep(40 * time.Second)

	after := c.State()
	require.NotEmpty(t, after.Addr)
	require.NotEqual(t, before.Addr, after.Addr)
}

func wrapNewLeader(t *testing.T, m wrapMode) {
	nodes, c := wrapCluster(t, cluster.Leader, m.resolver)
	wrapRequireMove(t, c, func() { nodes.Elect(nodes.Followers()[0]) })
}

func wrapPartition(wrap func(wrapMode, *cluster.Gossip) cluster.Resolver) func(*testing.T, wrapMode) {
	return func(t *testing.T, m wrapMode) {
		nodes, c := wrapCluster(t, cluster.Follower, func(g *cluster.Gossip) cluster.Resolver { return wrap(m, g) })
		state := c.State()

		wrapRequireMove(t, c, func() {
			for id := range nodes.Nodes() {
				target, err := eventstore.ParseTarget(nodes.NodeURL(id))
				require.NoError(t, err)
				if target.Addr == state.Addr {
					nodes.Partition(id)
				}
			}
		})
	}
}

type wrapOnConnect struct{}

func (wrapOnConnect) OnConnect(eventstore.ConnectInfo) {}

func wrapHook(t *testing.T, m wrapMode) {
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	hook := wrapIf[eventstore.Hook](m, wrapOnConnect{}, struct{ eventstore.Hook }{wrapOnConnect{}})

	c, err := eventstore.Connect(t.Context(), srv.URL(), quiet, eventstore.WithDialer(srv.Dial), eventstore.WithHooks(hook))
	require.ErrorIs(t, err, wrapIf(m, nil, eventstore.ErrArgument))
	if err == nil {
		require.NoError(t, c.Close())
	}
}

func wrapConnection(t *testing.T, m wrapMode) {
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	c := srv.Client(t, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		socket, err := srv.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return wrapIf[net.Conn](m, socket, struct{ net.Conn }{socket}), nil
	}))

	_, err := c.Append(t.Context(), "account-7", eventstore.NoStream, wrapEvents(1))
	require.NoError(t, err)
}
