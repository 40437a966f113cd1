package goversions

import (
	"context"
	"encoding/json"
	"flag"
	"math/big"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

var (
	storeIn = flag.String("store", "", "only store the data, in this empty `folder`")
	openIn  = flag.String("open", "", "only open the data in this `folder`")
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// odd has characters that JSON can spell in several ways.
const odd = "<&>\"\\\u2028\ufffdä😀"

// content has types whose names, methods or encodings may depend on the version of Go.
type content struct {
	Text     string
	Raw      json.RawMessage
	Number   json.Number
	Floats   []float64
	Quoted   int64 `json:",string"`
	Bytes    []byte
	Array    [2]byte
	Time     time.Time
	Duration time.Duration
	Large    *big.Int
	Hosts    map[netip.Addr]int
}

var sample = content{
	odd + "\x00\b\x7f", json.RawMessage(`{"a":1.50}`), "1e3",
	[]float64{1e21, 1e-7, 0.1},
	1 << 60,
	[]byte{0xff},
	[2]byte{1, 2},
	time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), time.Second, big.NewInt(5),
	map[netip.Addr]int{netip.IPv6Loopback(): 1},
}

type (
	wrapped[T any] struct{ Value T }
	registered     struct {
		Person  string
		Content content `personal:"Person"`
	}
)

var events = typed.NewRegistry[any](typed.JSON[content]("content"), typed.JSON[wrapped[json.RawMessage]]("wrapped"))

func TestStoredDataOpens(t *testing.T) {
	switch {
	case *storeIn != "":
		store(t, *storeIn)
	case *openIn != "":
		open(t, *openIn, 0)
	default:
		testenv.FullLaneOnly(t) // it builds the CLI
		folder := t.TempDir()
		store(t, folder)
		open(t, folder, 0)
	}
}

func store(t *testing.T, folder string) {
	t.Helper()
	ctx := t.Context()
	a := start(t, folder)
	_, err := a.client.Append(ctx, odd, eventstore.NoStream, a.personal.Encode(registered{odd, sample}))
	require.NoError(t, err)
	_, err = a.client.SetMetadata(ctx, odd, eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{odd}}})
	require.NoError(t, err)
	require.NoError(t, persistent.Create(ctx, a.client, odd, "group", persistent.DefaultSettings()))
	require.Equal(t, 1, a.listen(t, listener.FileStore(filepath.Join(folder, "checkpoints"))))
	require.Equal(t, 1, a.listen(t, listener.StreamStore(a.client, "checkpoint-")))

	for range 2 {
		_, err = a.folded.StoreIfValid(ctx, "1", sample, func(context.Context, []content) error { return nil })
		require.NoError(t, err)
	}
	for key, view := range a.views {
		_, err = view.Update(ctx, key, func([]content) ([]any, error) { return []any{sample, sample}, nil })
		require.NoError(t, err)
	}
	first, err := a.views["epoch"].Epoch(ctx, "epoch")
	require.NoError(t, err)
	require.Positive(t, first)
	a.command(t, "export", filepath.Join(folder, "export.jsonl"))
	require.NoError(t, a.server.Close())
}

// open checks what store has written. replayed is the number of events that the folded store must read again.
func open(t *testing.T, folder string, replayed int) {
	t.Helper()
	t.Run("log", func(t *testing.T) {
		a := start(t, folder)
		a.requireValues(t)
		require.Len(t, a.applied, replayed, "events that no snapshot has replaced")
		require.Zero(t, a.listen(t, listener.FileStore(filepath.Join(folder, "checkpoints"))))
		require.Zero(t, a.listen(t, listener.StreamStore(a.client, "checkpoint-")))
	})
	t.Run("export", func(t *testing.T) {
		if *openIn == "" {
			testenv.FullLaneOnly(t) // it builds the CLI
		}

		a := start(t, t.TempDir())
		a.command(t, "import", filepath.Join(folder, "export.jsonl"))
		a.requireValues(t)
		require.Len(t, a.applied, replayed, "events that no snapshot has replaced")
	})
}

// application is a server with everything that stores data in it.
type application struct {
	server   *server.Server
	client   *eventstore.Client
	personal *typed.Registry[any]
	folded   *atomicstore.FoldedStore[any, []content]
	views    map[string]*eventsrc.View[any, []content]
	applied  map[uuid.UUID]bool // the events that the views and the folded store have applied
}

func start(t *testing.T, folder string) *application {
	t.Helper()
	srv, err := server.Start(server.Config{DB: filepath.Join(folder, "db")})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	client, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })

	a := &application{server: srv, client: client, views: make(map[string]*eventsrc.View[any, []content])}
	a.applied = make(map[uuid.UUID]bool)
	a.personal = typed.NewRegistry[any](typed.JSON[registered]("registered")).Personal(typed.StreamKeys(client, "person"))
	a.folded, err = atomicstore.NewFolded(client, atomicstore.FoldedConfig[any, []content]{
		Config: atomicstore.Config[any]{Category: "folded", Events: events, Timeout: time.Minute},
		Fold:   a.apply, Snapshots: "states", SnapshotEvery: 1, Version: 1,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, a.folded.Close()) })
	for name, every := range map[string]int{"snapshot": 1, "epoch": 100} {
		a.views[name] = eventsrc.NewView(eventsrc.NewStream(eventsrc.On(client), "with_"+name, events), eventsrc.ViewConfig[any, []content]{
			Version: 1, // so that another build uses the snapshots
			Name:    name, Evolve: a.apply, Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: every, SnapshotTimeout: time.Minute,
		})
	}
	return a
}

func (a *application) apply(state []content, e typed.Event[any]) []content {
	a.applied[e.Event.ID] = true
	return append([]content{e.Value.(content)}, state...)
}

func (a *application) requireValues(t *testing.T) {
	t.Helper()
	stored, err := a.client.ReadEvent(t.Context(), odd, eventstore.End)
	require.NoError(t, err)
	require.Contains(t, string(stored.Event.Data), "$sealed")
	e, err := a.personal.Decode(stored)
	require.NoError(t, err)
	require.Equal(t, registered{odd, sample}, e.Value)

	want := []content{sample, sample}
	state, err := a.folded.State(t.Context(), "1")
	require.NoError(t, err)
	require.Equal(t, want, state)

	for key, view := range a.views {
		state, err := view.Get(t.Context(), key)
		require.NoError(t, err)
		require.Equal(t, want, state.Value)
	}
}

// listen runs a listener until it has caught up, and returns how many events it has handled.
func (a *application) listen(t *testing.T, checkpoints listener.Store) (handled int) {
	t.Helper()
	var l *listener.Listener
	cfg := listener.Config{Name: odd, Stream: odd, Store: checkpoints, OnCaughtUp: func(context.Context) { l.Stop() }}
	l, err := listener.New(a.client, cfg, func(context.Context, eventstore.ResolvedEvent) error {
		handled++
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(t.Context()))
	return handled
}

// command runs the CLI on the Go of this test, which go test puts first in PATH.
func (a *application) command(t *testing.T, name, file string) {
	t.Helper()
	target := strings.Replace(a.server.URL(), "://", "://admin:changeit@", 1)
	out, err := exec.CommandContext(t.Context(), "go", "run", "../../cmd/eventstore", name, file, "--connect", target).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
