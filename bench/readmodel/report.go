package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// comparisons has the lowest ratio of rates that a contender should reach.
var comparisons = []struct {
	contender, base string
	target          float64
}{
	{queued, handLoop, 1.1},
	{queued, officialLoop, 1.5},
	{batchCopy, handCopy, 0.95},
	{counted, queued, 0.7},
	{saving, queued, 0.7},
	{savingWithSQL, queued, 0.7},
	{saving, savingFewer, 0.5},
	{savingWithSQL, savingFewerWithSQL, 0.5},
	{queuedInParts, queued, 0.8},
	{readingInParts, reading, 6},
	{readingInProcesses, reading, 6},
}

// mostTripsPerThousand is the target for the round trips that loading and saving needs for 1,000 events.
const mostTripsPerThousand = 10

// mostRoundTrips has the targets for one live event.
var mostRoundTrips = map[string]int64{queued: 2, counted: 3, unqueued: 5}

func median[T cmp.Ordered](values []T) T { return slices.Sorted(slices.Values(values))[len(values)/2] }

func rate(r measurement) float64 { return float64(r.Ops) / r.Elapsed.Seconds() }

func each(rounds []measurement, figure func(measurement) float64) (figures []float64) {
	for _, r := range rounds {
		figures = append(figures, figure(r))
	}
	return figures
}

// medianAndRange returns two cells of a table.
func medianAndRange(values []float64, digits int) string {
	format := func(v float64) string { return strconv.FormatFloat(v, 'f', digits, 64) }
	return format(median(values)) + "\t" + format(slices.Min(values)) + "-" + format(slices.Max(values))
}

func verdict(isMet bool) string {
	if isMet {
		return "met"
	}
	return "MISSED"
}

func reportRates(w io.Writer, cases []benchCase, results map[benchCase][]measurement) {
	_, _ = fmt.Fprintln(w, "\ncase\tevents\tevents/s\trange\tCPU us/event\tallocs/event")
	for _, c := range cases {
		cpu := each(results[c], func(r measurement) float64 { return r.Cost.CPU.Seconds() * 1e6 / float64(r.Ops) })
		allocs := each(results[c], func(r measurement) float64 { return float64(r.Cost.Allocs) / float64(r.Ops) })
		_, _ = fmt.Fprintf(w, "%v\t%d\t%s\t%.2f\t%.1f\n", c, results[c][0].Ops, medianAndRange(each(results[c], rate), 0), median(cpu), median(allocs))
	}
	_, _ = fmt.Fprintln(w, "\ncase\tcompared with\tratio\trange\ttarget")
	for _, network := range networks {
		for _, c := range comparisons {
			ours := benchCase{network, c.contender}
			ratios, bases := each(results[ours], rate), each(results[benchCase{network, c.base}], rate)
			if len(ratios) == 0 || len(bases) == 0 {
				continue
			}
			for round := range ratios {
				ratios[round] /= bases[round]
			}
			target := fmt.Sprintf("%.2f %s", c.target, verdict(median(ratios) >= c.target))
			if c.base == reading && network == loopback { // there is no wait that partitions could share
				target = "none"
			}
			_, _ = fmt.Fprintf(w, "%v\t%s\t%s\t%s\n", ours, c.base, medianAndRange(ratios, 2), target)
		}
	}
}

// reportBatchTrips prints the round trips of the contenders that load and save.
func reportBatchTrips(w io.Writer, results map[benchCase][]measurement) {
	heading := "\ncase\tround trips/1000 events\trange\ttarget\n"
	for _, c := range []benchCase{{delayed, saving}, {delayed, savingWithSQL}} {
		trips := each(results[c], func(r measurement) float64 { return float64(r.roundTrips) * 1000 / float64(r.Ops) })
		if len(trips) == 0 {
			continue
		}
		isMet := median(trips) <= mostTripsPerThousand
		_, _ = fmt.Fprintf(w, "%s%v\t%s\t%d %s\n", heading, c, medianAndRange(trips, 1), mostTripsPerThousand, verdict(isMet))
		heading = ""
	}
}

func reportRoundTrips(w io.Writer, c benchCase, trips roundTrips) {
	most := mostRoundTrips[c.contender]
	row := func(after string, counts []int64) {
		_, _ = fmt.Fprintf(w, "%v\t%s\t%d\t%d-%d\t%d %s\n", c, after, median(counts), slices.Min(counts), slices.Max(counts), most, verdict(median(counts) <= most))
	}
	row(settleTime.String(), trips.busy)
	row(idleTime.String(), trips.idle)
}
