//go:build unix

package moving_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// dialects leaves out 26.0, which differs from 26.1 in nothing that a copy uses.
var dialects = slices.DeleteFunc(server.DialectNames(), func(name string) bool { return name == "26.0" })

// The ways to move.
const (
	byCopy   = "copy"
	byFollow = "copy --follow"
	byFile   = "export and import"
)

// The victims of a strike.
const (
	theCommand     = "the command"
	theSource      = "the source"
	theTarget      = "the target"
	theConnections = "the connections"
)

var (
	ways    = []string{byCopy, byFollow, byFile}
	victims = []string{theCommand, theTarget, theSource, theConnections}
)

// plan is what a seed decides before the servers start.
type plan struct {
	seed                   uint64
	fromDialect, toDialect string
	from, to               protocol
	projections            bool   // on both servers
	defaults               string // the content of $settings
	bulk                   int    // further events

	pace      int // the most steps of the writer during a run, so that a slow machine does not get a larger database
	way       string
	ordered   bool
	exclude   bool     // the streams that begin with test-
	obstacle  string   // for the dry run, or ""
	strikes   []string // the victim in each of the first runs
	restores  bool     // the target goes back to a backup while the command follows
	repeated  bool     // one run is complete before the last one, and groups change between the two
	scavenges bool     // before the last run
	damages   []string
}

// The numbers of seeds in the lanes. The first smallSeeds have little work, and choices that are not random.
const fastSeeds, smallSeeds, fullSeeds = 1, 3, 24

// makePlan returns the plan of a seed. The main choices take turns, so that few seeds have all of them.
func makePlan(seed uint64) *plan {
	r, i := rand.New(rand.NewPCG(seed, 0)), int((seed-1)%(1<<20))
	from := i * 4 % len(dialects)
	if seed > fullSeeds {
		from = r.IntN(len(dialects))
	}
	p := &plan{
		seed: seed, fromDialect: dialects[from], toDialect: dialects[max(from, len(dialects)-1-[]int{0, 1, 6, 4, 8}[i%5])],
		from: protocol(i % 2), to: pick(r, overTCP, overGRPC, overGRPC), projections: r.IntN(5) > 0,
		way: ways[i%len(ways)], ordered: i/3%3 != 1, exclude: r.IntN(2) == 0, repeated: r.IntN(3) > 0, scavenges: r.IntN(4) == 0,
	}
	if i%4 >= 2 {
		p.defaults = `{"$userStreamAcl":{"$r":"bank","$w":"$all","$d":"$admins","$mr":"$all","$mw":"bank"}}`
	}
	if seed <= smallSeeds {
		p.projections, p.ordered, p.exclude, p.repeated, p.scavenges = true, seed != 3, seed == 2, seed == 1, seed == 2
		p.to, p.pace = []protocol{overGRPC, overGRPC, overTCP}[i%3], 25
	} else {
		p.bulk, p.pace = pick(r, 0, 0, 0, 1500), 70
		p.restores = p.way == byFollow && r.IntN(2) == 0
	}
	for n := range 2 + r.IntN(2) {
		p.strikes = append(p.strikes, victims[(2*i+i/2+n)%len(victims)])
	}
	p.obstacle = turn(obstacles, p, i, 1)[0]
	p.damages = turn(damages, p, 4*i, 4)
	if seed <= smallSeeds {
		p.strikes, p.damages = p.strikes[:2], p.damages[:1]
		if i > 0 {
			p.obstacle = ""
		}
	}
	return p
}

// change is something that a test does to the servers of a run.
type change struct {
	name    string
	applies func(*plan) bool // nil for all plans
	do      func(*run)
}

// turn returns the names of n changes that apply to a plan, from an index on.
func turn(changes []change, p *plan, from, n int) (names []string) {
	for i := from; len(names) < n; i++ {
		if c := changes[i%len(changes)]; c.applies == nil || c.applies(p) {
			names = append(names, c.name)
		}
	}
	return names
}

func named(changes []change, name string) change {
	return changes[slices.IndexFunc(changes, func(c change) bool { return c.name == name })]
}

func (p *plan) excludes(stream string) bool { return p.exclude && strings.HasPrefix(stream, "test-") }

// opensLinks reports whether only the source checks the access list of the event that a link points to. Servers from 20.6 on
// do not, and only they have gRPC. The command then needs --accept access.
func (p *plan) opensLinks() bool {
	first := slices.Index(dialects, "20.10")
	return slices.Index(dialects, p.fromDialect) < first && (slices.Index(dialects, p.toDialect) >= first || p.to == overGRPC)
}

// features returns what a run of the plan tries.
func (p *plan) features() []string {
	list := []string{
		p.way, fmt.Sprint("from ", p.from), fmt.Sprint("to ", p.to), fmt.Sprint("ordered: ", p.ordered), "from " + p.fromDialect, "to " + p.toDialect,
		fmt.Sprint(p.way, ", ordered: ", p.ordered), fmt.Sprint(p.way, ", repeated: ", p.repeated), fmt.Sprint("projections: ", p.projections), p.obstacle,
	}
	for name, has := range map[string]bool{
		"$settings": p.defaults != "", "--exclude": p.exclude, "a repeated run": p.repeated, "a scavenge between runs": p.scavenges, "a restored target": p.restores,
	} {
		if has {
			list = append(list, name)
		}
	}
	for _, s := range p.steps() {
		list = append(list, s.feature)
	}
	return slices.Concat(list, p.strikes, p.damages)
}

func TestTheSeedsOfEachLaneCoverAllFeatures(t *testing.T) {
	covered := func(seeds uint64) (list []string) {
		for seed := range seeds {
			list = append(list, makePlan(seed+1).features()...)
		}
		return list
	}
	want := []string{theCommand, theTarget, "a repeated run"}
	for _, s := range slices.Concat(streamSteps, groupSteps) {
		want = append(want, s.feature)
	}
	require.Equal(t, []string{"many streams"}, without(want, covered(fastSeeds)), "the fast lane")

	want = slices.Concat(want, victims, []string{
		"from TCP", "from gRPC", "to TCP", "to gRPC", "to 4.1", "to 23.10", "to 26.1", "projections: false",
		"$settings", "--exclude", "a scavenge between runs", "a restored target",
	})
	for _, way := range ways {
		want = append(want, way+", ordered: true", way+", ordered: false", way+", repeated: true", way+", repeated: false")
	}
	for _, dialect := range dialects {
		want = append(want, "from "+dialect)
	}
	for _, c := range slices.Concat(obstacles, damages) {
		want = append(want, c.name)
	}
	require.Empty(t, without(want, covered(fullSeeds)), "the full lane")
}
