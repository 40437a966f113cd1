package followers

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// plan is everything that depends on the seed: the followers, their source, the events that are written, and the
// faults.
type plan struct {
	seed      uint64
	kind      *Kind
	source    Source
	processes []plannedProcess
	before    int // events that are written before the processes start
	steps     []planStep
	duration  time.Duration // the time after which nothing fails any more
	after     int           // events that are written after that
}

// plannedProcess is a process that is started again whenever it ends.
type plannedProcess struct {
	name   string
	seed   uint64
	faults faultnet.Options
}

type stepKind string

const (
	appendEvents   stepKind = "append events"
	cutLines       stepKind = "cut all connections"
	blockLines     stepKind = "block all connections"
	restart        stepKind = "restart the server"
	stopProcess    stepKind = "stop"
	killProcess    stepKind = "kill"
	pauseProcess   stepKind = "pause"
	truncateStream stepKind = "truncate"
)

// planStep is something that happens at a given time.
type planStep struct {
	at      time.Duration
	kind    stepKind
	process int
	count   int
	pause   time.Duration // how long the process is paused or the server is missing
}

func newPlan(k *Kind, seed uint64) *plan {
	r := rand.New(rand.NewPCG(seed, 9))
	p := &plan{seed: seed, kind: k, source: k.Sources[r.IntN(len(k.Sources))]}
	p.duration = upTo(r, 15*time.Second) + 5*time.Second
	for i := range max(1, k.Processes) {
		p.processes = append(p.processes, plannedProcess{
			name: fmt.Sprintf("p%d", i), seed: r.Uint64(),
			faults: faultnet.Options{Max: r.IntN(10), Frames: 30, Bytes: 600},
		})
	}
	p.before, p.after = r.IntN(40), 1+r.IntN(10)
	for range 4 + r.IntN(8) {
		p.add(r, planStep{kind: appendEvents, count: 1 + r.IntN(12)})
	}
	kinds := []stepKind{cutLines, cutLines, blockLines, restart, stopProcess, stopProcess, killProcess, killProcess, pauseProcess, pauseProcess}
	for range r.IntN(8) {
		p.add(r, planStep{kind: kinds[r.IntN(len(kinds))], process: r.IntN(len(p.processes)), pause: upTo(r, 8*time.Second)})
	}
	if k.Truncates {
		for range 1 + r.IntN(4) {
			p.add(r, planStep{kind: truncateStream, count: r.IntN(100)})
		}
	}
	slices.SortStableFunc(p.steps, func(a, b planStep) int { return int(a.at - b.at) })
	return p
}

func (p *plan) add(r *rand.Rand, d planStep) {
	d.at = upTo(r, p.duration)
	p.steps = append(p.steps, d)
}

// shorten compresses the plan into a shorter time.
func (p *plan) shorten(by int) {
	p.duration /= time.Duration(by)
	for i := range p.steps {
		p.steps[i].at /= time.Duration(by)
		p.steps[i].pause /= time.Duration(by)
	}
}

// upTo returns a random duration in whole milliseconds.
func upTo(r *rand.Rand, longest time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(longest/time.Millisecond))) * time.Millisecond
}

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, source %s, %d events before the start, %d events after the faults end at %v\n", p.kind.Name, p.source.Name, p.before, p.after, p.duration)
	for _, w := range p.processes {
		fmt.Fprintf(&b, "process %s: at most %d faults on its connections\n", w.name, w.faults.Max)
	}
	for _, d := range p.steps {
		fmt.Fprintf(&b, "%v %s", d.at, d.kind)
		switch d.kind {
		case appendEvents:
			fmt.Fprintf(&b, ": %d", d.count)
		case truncateStream:
			fmt.Fprintf(&b, " %d %% of the events", d.count)
		case stopProcess, killProcess:
			fmt.Fprintf(&b, " %s", p.processes[d.process].name)
		case pauseProcess:
			fmt.Fprintf(&b, " %s for %v", p.processes[d.process].name, d.pause)
		case blockLines, restart:
			fmt.Fprintf(&b, " for %v", d.pause)
		default:
		}
		b.WriteString("\n")
	}
	return b.String()
}
