package catchup

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// textsOf returns the data of the events of stream, and calls each with those so far.
func textsOf(read events, each func(got []string)) (got []string, err error) {
	for e, err := range read {
		if err != nil {
			return got, err
		}
		if e.Event.Stream == stream {
			got = append(got, string(e.Event.Data))
			each(got)
		}
	}
	return got, nil
}

// restoreAfter returns a function for textsOf that restores the server after n events.
func restoreAfter(p *restore.Pair, n int) func([]string) {
	return func(got []string) {
		if len(got) == n {
			p.Restore()
			time.Sleep(time.Second)
		}
	}
}

func TestAReadChecksItsLastEventOnANewConnection(t *testing.T) {
	old := restore.Texts("old", 8)
	for name, tt := range map[string]struct {
		backup, later []string // later are written 5 seconds after the restore
		want          error
	}{
		"the same events":         {backup: old},
		"a follower that lags":    {backup: old[:1], later: old[1:]},
		"other events":            {backup: restore.Texts("new", 8), want: es.ErrHistoryChanged},
		"events of another size":  {backup: restore.Texts("longer than before", 8), want: es.ErrHistoryChanged},
		"a stream that stays cut": {backup: old[:1], want: es.ErrHistoryChanged},
	} {
		for _, source := range []string{stream, es.AllStreams} {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Original.Write(t, stream, old...)
				p.Backup.Write(t, stream, tt.backup...)
				restored := restoreAfter(p, 2)
				got, err := textsOf(p.Client.ReadStream(t.Context(), source, es.Start, es.PageSize(1), es.Borrowed()), func(got []string) {
					restored(got)
					if len(got) == 2 {
						time.AfterFunc(5100*time.Millisecond, func() { p.Backup.Write(t, stream, tt.later...) })
					}
				})
				time.Sleep(time.Minute)
				require.ErrorIs(t, err, tt.want, "%s in %s", name, source)
				if err != nil {
					require.Equal(t, old[:2], got, "%s in %s", name, source)
					return
				}
				require.Equal(t, old, got, "%s in %s", name, source)
			})
		}
	}
}

// Both servers have the last event that the read has returned, but the filter has passed records that differ.
func TestAFilteredReadGoesBackToItsLastEvent(t *testing.T) {
	for _, dialect := range []server.Dialect{server.Dialect41(), server.Dialect2310()} {
		dialect.TLS = false
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			p.Write(t, stream, "kept")
			p.Original.Write(t, "another-1", restore.Texts("old", 30)...)
			p.Backup.Write(t, stream, restore.Texts("new", 30)...)
			got, err := textsOf(p.Client.ReadAll(t.Context(), es.Start, es.StreamPrefix(stream), es.PageSize(25)), restoreAfter(p, 1))
			require.NoError(t, err)
			require.Equal(t, append([]string{"kept"}, restore.Texts("new", 30)...), got)
		}, eventstoretest.WithServer(server.Config{Dialect: dialect}))
	}
}

// No connection lasts for the whole search.
func TestALongSearchEndsAlthoughConnectionsAreLost(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		_, err := p.Original.Direct.Append(t.Context(), "other", es.Any, slices.Repeat([]es.EventData{{Type: "other"}}, 6000))
		require.NoError(t, err)
		p.Original.Write(t, stream, "found")
		pages := 0
		p.Original.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadAllEventsForward {
				return eventstoretest.Pass
			}
			pages++
			if pages%6 == 0 {
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		got, err := textsOf(p.Client.ReadAll(forAWhile(t), es.Start, es.StreamPrefix(stream), es.PageSize(1)), func([]string) {})
		require.NoError(t, err)
		require.Equal(t, []string{"found"}, got)
		require.Greater(t, p.Client.Stats().Reconnects, int64(3))
	})
}

// wrapped is a storage of a program, which hides the client from the engine.
type wrapped struct{ engine.Storage }

// The first page of an aggregate is read on its own, and the server is restored right after it.
func TestALoadChecksItsFirstPage(t *testing.T) {
	for name, wrap := range map[string]func(engine.Storage) engine.Storage{
		"a server":  func(s engine.Storage) engine.Storage { return s },
		"a wrapper": func(s engine.Storage) engine.Storage { return wrapped{s} },
	} {
		for backup, want := range map[string]error{"old": nil, "new": es.ErrHistoryChanged} {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Original.Write(t, stream, restore.Texts("old", engine.PageSize+1)...)
				p.Backup.Write(t, stream, restore.Texts(backup, engine.PageSize+1)...)
				pages := 0
				p.Original.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.ReadStreamEventsForward {
						pages++
					}
					if pages == 2 {
						go p.Restore()
						return eventstoretest.Drop
					}
					return eventstoretest.Pass
				})
				got, err := textsOf(engine.Events(t.Context(), wrap(engine.OnServer(p.Client)), stream, 0), func([]string) {})
				require.ErrorIs(t, err, want, name)
				require.Equal(t, restore.Texts("old", len(got)), got, name)
				require.Equal(t, want == nil, len(got) > engine.PageSize, name)
			})
		}
	}
}
