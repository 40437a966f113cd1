package verify_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/verify"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

// The copy computes a group's position by its own means. That position must pass.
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

// change makes a random change that programs make. None of them shows a hidden event again.
func (s side) change(random *rand.Rand) {
	ctx, name := s.t.Context(), fmt.Sprint("a-", random.IntN(6))
	m, err := s.Metadata(ctx, name)
	if err != nil {
		require.ErrorIs(s.t, err, eventstore.ErrStreamDeleted)
		return
	}
	page, _ := s.ReadPage(ctx, name, eventstore.End, 1, eventstore.Backward())
	switch n := random.IntN(60); {
	case n == 0:
		s.hardDelete(name)
	case n < 4:
		s.softDelete(name)
	case n < 10:
		if m.SoftDeleted() {
			m.TruncateBefore = 0
		}
		if n < 7 {
			m.TruncateBefore = max(m.TruncateBefore, page.Last-random.Int64N(3)+1)
		} else if n < 8 {
			m.MaxCount = 2
		} else {
			m.MaxAge = time.Second
		}
		s.must(s.SetMetadata(ctx, name, eventstore.Any, m))
	default:
		s.write(name, "added", fmt.Sprint(n))
	}
}

// Each frame is delayed, so that the source changes between any two reads of the verification.
func TestARunningCopyIsNeverDifferent(t *testing.T) {
	for seed := range uint64(testenv.ByLane(2, 100)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 2))
				p := pair{newSide(t, []string{"3.9.3", "23.10"}[seed%2], false), newSide(t, []string{"26.1", "3.9.4"}[seed%2], seed%2 == 0)}
				p.from.add("first/0")
				slow := pair{p.from.as("admin", "changeit", false), p.to}
				p.from.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.ReadAllEventsForward || f.Command == messages.ReadStreamEventsForward {
						return eventstoretest.Delay(10 * time.Millisecond)
					}
					return eventstoretest.Pass
				})
				o := verify.Options{Unordered: seed%4 > 1, Stopped: true}
				v, stop, copied, alone := slow.verifier(o), make(chan struct{}), make(chan error, 1), make(chan verify.Report, 1)
				go func() { copied <- follow(t, slow, v, stop) }()
				for i := range 100 {
					if p.from.change(random); i == 20 {
						go func() {
							r, _ := slow.verifier(o).Run(t.Context(), verify.Progress{})
							alone <- r
						}()
					}
					time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
				}
				time.Sleep(time.Second)
				close(stop)
				require.NoError(t, <-copied)
				r := <-alone
				require.Positive(t, r.Streams)
				require.Zero(t, r.Different, "%q", r.Problems)
				passes(t)(p.run(o))
			})
		})
	}
}
