package listener_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
)

// projected is a server with projections and two events in account-1.
type projected struct {
	restore.Node
	t *testing.T
}

func withTwoLinks(t *testing.T, name string, test func(*testing.T, projected)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
			p := projected{restore.Node{Server: srv, Direct: srv.Client(t)}, t}
			p.Write(t, "account-1", "first", "second")
			test(t, p)
			time.Sleep(time.Second) // a reset that a timer has started gets its reply
		})
	})
}

func (p projected) reset(projection string) {
	require.NoError(p.t, p.Admin(p.t).ResetProjection(p.t.Context(), projection))
	synctest.Wait()
}

// emit writes a link to an event of account-1 into the stream "emitted", with the metadata of a projection.
func (p projected) emit(number int, version string) {
	_, err := p.Direct.AppendOne(p.t.Context(), "emitted", eventstore.Any, eventstore.EventData{
		Type: "$>", Data: fmt.Appendf(nil, "%d@account-1", number), Metadata: fmt.Appendf(nil, `{"$v":%q,"$s":{"account-1":%d}}`, version, number),
	})
	require.NoError(p.t, err)
}

// When a stream of links starts over, the listener stops, so that it applies no event twice.
func TestAResetStopsAListener(t *testing.T) {
	for projection, stream := range map[string]string{"$by_category": "$ce-account", "$by_event_type": "$et-written"} {
		for _, kind := range []string{"plain", "parallel", "batch", "tx", "fan-out", "filter"} {
			withTwoLinks(t, stream+"/"+kind, func(t *testing.T, p projected) {
				cfg, kind := listener.Config{Name: "l", Stream: stream}, kind
				switch kind {
				case "fan-out":
					kind = "plain"
					useFanout(t, p.Direct, &cfg)
				case "filter":
					kind, cfg.Where = "plain", eventstore.StreamPrefix("account-")
				}
				var got texts
				l := newOfKind(t, kind, p.Direct, cfg, got.handle)
				time.AfterFunc(5*time.Second, func() { p.reset(projection) })
				require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged)
				require.ErrorContains(t, runFor(t, l, time.Minute), `save eventstore.Start as "l"`, "also in the next run")
				require.Equal(t, []string{"first", "second"}, got.take())
			})
		}
	}
}

// withoutEpochs is a store with the checkpoint IDs of earlier releases.
type withoutEpochs struct {
	listener.Store
	id *string
}

func (s withoutEpochs) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	id := listener.CheckpointID(ctx)
	*s.id = id[:max(strings.LastIndex(id, ","), 0)]
	return s.Store.Save(ctx, name, at)
}

func (s withoutEpochs) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	defer listener.ReportCheckpointID(ctx, *s.id)
	return s.Store.Load(ctx, name)
}

func TestAResetIsNoticedAfterARestart(t *testing.T) {
	for name, store := range map[string]listener.Store{"new ID": listener.MemoryStore(), "old ID": withoutEpochs{listener.MemoryStore(), new(string)}} {
		withTwoLinks(t, name, func(t *testing.T, p projected) {
			var got texts
			run := func() error {
				return runFor(t, newOfKind(t, "plain", p.Direct, listener.Config{Name: "l", Stream: "$ce-account", Store: store}, got.handle), time.Minute)
			}
			want := []string{"first", "second"}
			for _, text := range []string{"third", "fourth"} { // the second reset begins in a later epoch
				require.NoError(t, run())
				p.Write(t, "account-1", text)
				want = append(want, text)
				require.NoError(t, run())
				p.reset("$by_category")
				require.ErrorIs(t, run(), eventstore.ErrHistoryChanged)
				require.Equal(t, want, got.take())
				require.NoError(t, store.Save(t.Context(), "l", eventstore.Start))
			}
		})
	}
}

func TestWhichStreamsStartOver(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		isTruncated   bool
		want          error
	}{
		"reset":                     {"9:-1:1:4", "9:3:3:4", true, eventstore.ErrHistoryChanged},
		"created again":             {"9:-1:1:4", "10:-1:1:4", true, eventstore.ErrHistoryChanged},
		"truncated":                 {"9:2:2:4", "9:2:2:4", true, nil},
		"updated":                   {"9:2:2:4", "9:2:3:4", true, nil},
		"another dialect":           {"2:-1:1:3", "3:-1:1:4", false, nil},
		"written by an application": {"1", "2", true, nil},
	} {
		withTwoLinks(t, name, func(t *testing.T, p projected) {
			var got texts
			l := newOfKind(t, "plain", p.Direct, listener.Config{Stream: "emitted"}, got.handle)
			p.emit(0, c.before)
			require.NoError(t, runFor(t, l, time.Minute))
			if c.isTruncated {
				require.NoError(t, p.Direct.TruncateBefore(t.Context(), "emitted", 1))
			}
			p.emit(1, c.after)
			require.ErrorIs(t, runFor(t, l, time.Minute), c.want)
			require.Equal(t, c.want == nil, len(got.take()) == 2)
		})
	}
}

// The fan-out begins while the stream is empty, so only the listener knows the old links.
func TestAResetIsNoticedBehindAFanout(t *testing.T) {
	withTwoLinks(t, "emitted", func(t *testing.T, p projected) {
		var got texts
		cfg := listener.Config{Stream: "emitted", Store: listener.MemoryStore()}
		p.emit(0, "9:-1:1:4")
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Direct, cfg, got.handle), time.Minute))
		require.NoError(t, p.Direct.TruncateBefore(t.Context(), "emitted", 1))
		useFanout(t, p.Direct, &cfg)
		time.AfterFunc(5*time.Second, func() { p.emit(0, "9:2:2:4") })
		require.ErrorIs(t, runFor(t, newOfKind(t, "plain", p.Direct, cfg, got.handle), time.Minute), eventstore.ErrHistoryChanged)
		require.Equal(t, []string{"first"}, got.take())
	})
}

func TestAResetEndsAFanoutAndAPatch(t *testing.T) {
	withTwoLinks(t, "category", func(t *testing.T, p projected) {
		receive := consume(t, p.Direct, listener.FanoutConfig{Stream: "$ce-account"})
		l := newOfKind(t, "plain", p.Direct, listener.Config{Stream: "$ce-account"}, succeed)
		ctx, cancel := context.WithCancel(t.Context())
		patch := listener.PatchConfig{Name: "p", Until: eventstore.End}
		_, err := l.RunPatch(ctx, patch, func(context.Context, eventstore.ResolvedEvent) error { cancel(); return nil })
		require.ErrorIs(t, err, context.Canceled)

		p.reset("$by_category")
		got, err := receive()
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		require.Empty(t, got)
		_, err = l.RunPatch(t.Context(), patch, succeed)
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
	})
}
