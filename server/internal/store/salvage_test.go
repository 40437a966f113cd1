package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// salvaged writes a file to a directory, salvages it, and returns the events of the result by their names, such as 0@s1.
func salvaged(t *testing.T, file []byte) (result *store.Salvaged, events map[string]string, err error) {
	t.Helper()
	from, to := t.TempDir(), t.TempDir()
	path := filepath.Join(from, store.DiskFile)
	require.NoError(t, os.WriteFile(path, file, 0o600))
	result, err = store.Salvage(t.Context(), from, to)
	after, readErr := os.ReadFile(path)
	require.NoError(t, readErr)
	require.True(t, slices.Equal(file, after), "the damaged file does not change")
	if err != nil {
		_, missing := os.Stat(filepath.Join(to, store.DiskFile))
		require.ErrorIs(t, missing, os.ErrNotExist)
		return nil, nil, err
	}
	d := openDisk(t, to)
	events = eventsOf(t, d)
	require.EqualValues(t, result.Events, len(events)) //nolint:testifylint // Len would print all
	for i := range 12 {                                // the streams have the same events as the log
		name := fmt.Sprint("s", i)
		require.NoError(t, d.Events(name, 0, store.DeletedNumber, d.Tip().Commit, func(r *store.Record) bool {
			require.Equal(t, events[fmt.Sprintf("%d@%s", r.Number, name)], describe(r))
			return true
		}))
	}
	require.NoError(t, write(d, "s0"))
	require.NoError(t, d.Close())
	return result, events, nil
}

func eventsOf(t *testing.T, d *store.Disk) map[string]string {
	t.Helper()
	events := make(map[string]string)
	require.NoError(t, d.Log(store.Position{}, d.Tip().Commit, func(r *store.Record) bool {
		events[fmt.Sprintf("%d@%s", r.Number, r.Stream)] = describe(r)
		return true
	}))
	return events
}

// TestSalvageSavesWhatCanBeRead damages each page of a file in three ways. Salvage saves no wrong events. It loses only
// the events whose own bytes are damaged, and reports them. The fast lane damages one page of each kind.
func TestSalvageSavesWhatCanBeRead(t *testing.T) {
	t.Parallel()
	m := newImage(t, closedImage)
	_, all, err := salvaged(t, m.file)
	require.NoError(t, err)
	require.Equal(t, 12*8+1-4*5, len(all), "four streams have lost 5 events in a scavenge") //nolint:testifylint // Len would print all
	random := rand.New(rand.NewPCG(1, 2))
	saved, rejected := 0, 0
	// check returns the numbers of lost events, and of those that are not reported.
	check := func(file []byte, what string) (lost, unreported int) {
		result, events, err := salvaged(t, file)
		if err != nil {
			require.ErrorContains(t, err, "no readable events", what)
			rejected++
			return len(all), 0
		}
		for name, got := range events {
			if want, known := all[name]; known {
				require.Equal(t, want, got, what)
			} else { // the scavenge had removed it
				require.Regexp(t, "^[0-4]@s(0|1|10|11)$", name, what)
			}
		}
		for name := range all {
			if events[name] != "" {
				saved++
				continue
			}
			lost++
			require.NotEmpty(t, result.Damage, what)
			if !slices.ContainsFunc(result.Lost, func(g store.Gap) bool {
				for n := g.First; n <= g.Last; n++ {
					if name == fmt.Sprintf("%d@%s", n, g.Stream) {
						return true
					}
				}
				return false
			}) {
				unreported++
			}
		}
		return lost, unreported
	}
	pages, _ := m.pages(t)
	for i, page := range pages {
		zeroed, flipped := slices.Clone(m.file), slices.Clone(m.file)
		clear(zeroed[page*m.pageSize : (page+1)*m.pageSize])
		flipped[page*m.pageSize+random.IntN(m.pageSize)] ^= 1 << random.IntN(8)
		for what, file := range map[string][]byte{"empty": zeroed, "altered": flipped} {
			what = fmt.Sprint("page ", page, " is ", what)
			lost, unreported := check(file, what)
			require.LessOrEqual(t, lost, len(all)/4, what)
			require.Zero(t, unreported, what)
		}
		if i%10 == 0 || i == len(pages)-1 {
			check(m.file[:page*m.pageSize], fmt.Sprint("cut before page ", page))
		}
	}
	t.Logf("%d events are saved; %d files have no events", saved, rejected)
}

func TestSalvageShortensALongNameInItsReport(t *testing.T) {
	for name, want := range map[string]string{
		strings.Repeat("a", 255): strings.Repeat("a", 255),
		strings.Repeat("a", 256): strings.Repeat("a", 224) + "...",
		strings.Repeat("€", 100): strings.Repeat("€", 74) + "...",
	} {
		dir := t.TempDir()
		l := &log{t: t, Store: openDisk(t, dir), end: 100}
		for _, stream := range []string{name, "other"} {
			l.stage(stream, 0)
			l.commit()
		}
		require.NoError(t, l.Close())
		file, err := os.ReadFile(filepath.Join(dir, store.DiskFile))
		require.NoError(t, err)

		result, _, err := salvaged(t, bytes.ReplaceAll(file, []byte("0@"+name), []byte("1@"+name)))
		require.NoError(t, err)
		require.Equal(t, []store.Gap{{Stream: want}}, result.Lost)
	}
}
