package projections

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// visible returns the data of the events of a stream that are not truncated.
func (l *log) visible(stream string) (all []string) {
	l.t.Helper()
	_, err := l.View().ReadPage(&messages.StreamRead{Stream: stream, Count: 4096}, func(r *store.Record) {
		all = append(all, string(core.EventData(r.Encoded)))
	})
	require.NoError(l.t, err)
	return all
}

// TestResetsAndRestartsInAnyOrder checks that each event has one visible link in the end, whenever the projector is
// restarted while projections catch up.
func TestResetsAndRestartsInAnyOrder(t *testing.T) { anyOrder(t, false) }

// The same holds if projections are also stopped and started, and if a server begins with stopped ones.
func TestStopsResetsAndRestartsInAnyOrder(t *testing.T) { anyOrder(t, true) }

func anyOrder(t *testing.T, stops bool) {
	t.Helper()
	for seed := range testenv.ByLane[uint64](30, 100) {
		random := rand.New(rand.NewPCG(seed, 1))
		l := openLog(t)
		l.Dialect.Generation = []core.Generation{core.Generation41, core.Generation2310}[seed%2]
		var p *Projector
		switchAll := func(run bool) {
			for _, s := range p.States() {
				p.Switch(s.Name, run)
			}
		}
		restart := func() {
			p = New(l.Node)
			if stops && random.IntN(2) == 0 {
				switchAll(false)
			}
			p.limit = 1 + random.IntN(9)
			require.NoError(t, p.resume())
		}
		step := func() bool {
			more, err := p.step()
			require.NoError(t, err)
			return more
		}
		restart()
		var links, firsts, correlated []string
		for range 80 {
			if states := p.States(); stops && random.IntN(2) == 0 {
				p.Switch(states[random.IntN(len(states))].Name, random.IntN(3) > 0)
			}
			switch random.IntN(10) {
			case 0:
				restart()
			case 1:
				name := projections[random.IntN(len(projections))].name
				require.NoError(t, p.Reset(name))
				step() // the projector may not have noticed it yet
				p.Committed([]string{streamPrefix + name + resetsSuffix})
			case 2, 3, 4:
				n := len(links)
				link, e := fmt.Sprint(n%4, "@a-", n/4), messages.NewEvent{Type: "t"}
				if links = append(links, link); n%4 == 0 {
					firsts = append(firsts, link)
				}
				if n%3 == 0 && p.has(byCorrelation) {
					e.Metadata, correlated = []byte(`{"$correlationId":"c"}`), append(correlated, link)
				}
				l.append(fmt.Sprint("a-", n/4), e)
			default:
				step()
			}
		}
		if stops {
			switchAll(true)
		}
		for step() {
		}
		for stream, want := range map[string][]string{"$ce-a": links, "$et-t": links, "$streams": firsts, "$bc-c": correlated} {
			require.Equal(t, want, l.visible(stream), "seed %d: %s", seed, stream)
		}
		require.Len(t, l.visible("$category-a"), len(firsts), "seed %d", seed)
		l.end()
	}
}

// The last link in the log is that of a projection that has caught up, and is not for the last event.
func TestARestartAfterACatchUpWritesNoLinkTwice(t *testing.T) {
	l := openLog(t)
	defer l.end()
	p := New(l.Node)
	for _, run := range []bool{false, true} {
		if p.Switch("$streams", run); !run {
			l.append("a-1", messages.NewEvent{Type: "t"})
			l.append("a-1", messages.NewEvent{Type: "t"})
		}
		_, err := p.step()
		require.NoError(t, err)
	}
	l.step(core.Generation41)
	require.Equal(t, []string{"0@a-1", "1@a-1"}, l.data("$ce-a"))
	require.Equal(t, []string{"0@a-1"}, l.data("$streams"))
}
