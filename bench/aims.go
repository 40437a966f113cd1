package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// aim is a target for the library, with the canned server or over gRPC.
type aim struct {
	of     string // name of the case
	by     string // the contender that has the aim, or empty for the library
	what   string
	figure figure
	over   string  // the contender to compare with, or empty for the figure itself
	under  bool    // divide the figure of the other contender by that of the library, instead of the reverse
	least  float64 // the smallest ratio, or without a contender the largest figure
}

var aims = []aim{
	{of: "append1", what: "p50, peer / library", figure: p50, over: peer, under: true, least: 1.5},
	{of: "append1", what: "p50, l1 / library", figure: p50, over: decoded, under: true, least: 1 / 1.5},
	{of: "append1", what: "allocations", figure: allocs, least: 0},
	{of: "append128", what: "rate, library / peer", figure: rate, over: peer, least: 12},
	{of: "append128", what: "CPU, peer / library", figure: cpu, over: peer, under: true, least: 12},
	{of: "append128", what: "rate, library / l1", figure: rate, over: decoded, least: 0.45},
	{of: "append128", what: "allocations", figure: allocs, least: 1},
	{of: "append1024", what: "rate, library / peer", figure: rate, over: peer, least: 14},
	{of: "append1024", what: "CPU, peer / library", figure: cpu, over: peer, under: true, least: 15},
	{of: "async1024", what: "rate, library / peer", figure: rate, over: peer, least: 20},
	{of: "async1024", what: "rate, library / l1", figure: rate, over: decoded, least: 0.6},
	{of: "read256borrowed", what: "rate, library / peer", figure: rate, over: peer, least: 10},
	{of: "read256borrowed", what: "allocations", figure: allocs, least: 0},
	{of: "read256owned", what: "rate, library / peer", figure: rate, over: peer, least: 5},
	{of: "read256owned", what: "allocations", figure: allocs, least: 0.01},
	{of: "read1kborrowed", what: "rate, library / peer", figure: rate, over: peer, least: 15},
	{of: "read1kowned", what: "rate, library / peer", figure: rate, over: peer, least: 4},
	{of: "persistent", what: "rate, library / peer", figure: rate, over: peer, least: 20},
	{of: "persistent", what: "allocations", figure: allocs, least: 0.1},
	{of: "grpc/long", what: "CPU, official / library", figure: cpu, over: official, under: true, least: 2},
	{of: "grpc/short", what: "CPU, official / library", figure: cpu, over: official, under: true, least: 1},
	{of: "grpc/append1", what: "CPU, official / library", figure: cpu, over: official, under: true, least: 2},
	{of: "grpc/append64", what: "CPU, official / library", figure: cpu, over: official, under: true, least: 5},
}

// nothing is the largest number of allocations per operation that counts as none. The Go runtime and timers allocate a
// little, too.
const nothing = 0.01

// aims prints which aims the library has reached.
func (r *results) aims(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintln(w, "\naim\t\twanted\tis\trange\t\t")
	for _, a := range slices.Concat(aims, catchUpAims) {
		e, ran := r.bench[a.of]
		by := cmp.Or(a.by, library)
		if !ran || e[by].err != nil || r.server != cannedServer && a.over != official {
			continue
		}
		var s spread
		var reached bool
		wanted := "at least"
		if a.over == "" {
			s = e[by].spread(a.figure)
			reached = s.median <= max(a.least, nothing)
			wanted = "at most"
		} else {
			contender, other := by, a.over
			if a.under {
				contender, other = other, contender
			}
			var ok bool
			if s, ok = r.ratio(a.of, contender, other, a.figure); !ok {
				continue
			}
			reached = s.median >= a.least
		}
		verdict := "reached"
		if !reached {
			verdict = "MISSED"
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s %.3g\t%.3g\t%.3g..%.3g\t%s\t\n", a.of, a.what, wanted, a.least, s.median, s.low, s.high, verdict)
	}
	return w.Flush()
}
