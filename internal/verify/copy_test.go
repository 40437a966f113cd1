package verify_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/verify"
)

// The copy places a group by its own means. What it has placed must pass.
func TestGroupsThatACopyHasPlaced(t *testing.T) {
	stopped := make(chan struct{})
	close(stopped)
	for name, before := range map[string]func(p pair, copyAll func()){
		"empty target":             func(pair, func()) {},
		"own stream of the target": func(p pair, _ func()) { p.to.add("a-9/0") },
		"truncated and scavenged after an earlier copy": func(p pair, copyAll func()) {
			p.from.add("a-7/0", "a-7/1")
			copyAll()
			p.from.setMetadata("a-7", `{"$tb":2}`)
			p.from.scavenge()
		},
		"deleted after an earlier copy": func(p pair, copyAll func()) {
			p.from.add("a-8/0")
			copyAll()
			p.from.softDelete("a-8")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, p pair) {
				copyAll := func() { require.NoError(t, follow(t, p, p.verifier(verify.Options{Stopped: true}), stopped)) }
				before(p, copyAll)
				p.from.add("a-1/0", "b-1/0", "a-2/0")
				p.from.end()
				for _, stream := range []string{all, "$ce-a", "$et-added"} {
					e, err := p.from.LastEvent(t.Context(), stream, eventstore.RawLinks())
					require.NoError(t, err)
					p.from.group(stream, "at the end", eventstore.End)
					p.from.group(stream, "g", start)
					p.from.checkpoint(stream, "g", `"`+e.Checkpoint().String()[len("after "):]+`"`)
				}
				p.from.add("a-1/1", "a-2/1")
				copyAll()
				require.Equal(t, 6, passes(t)(p.run(verify.Options{})).Groups)
			})
		})
	}
}

func TestRoundsOutlastAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		p := pair{newSide(t, "4.1", false), side{Client: cluster.Client(t), t: t}}
		p.add("a-1/0")
		v := p.verifier(verify.Options{})
		passes(t)(p.after(v, false))
		cluster.Kill(cluster.Leader())
		p.add("a-1/1")
		r := passes(t)(p.after(v, true))
		require.EqualValues(t, 2, r.Events)
		require.Empty(t, r.Notes, "the new leader has the same log")
	})
}
