package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"runtime/debug"
	"text/tabwriter"
	"time"
)

// growthCase measures only the library. It shows whether a cost grows faster than the work.
const growthCase = "growth"

const (
	growthRounds  = 3               // without the flag -rounds
	growthTimeout = 5 * time.Minute // of one measurement
)

// measurement returns the cost of one operation.
type measurement func(ctx context.Context) (float64, error)

// growthSize is a measurement with the name of its size.
type growthSize struct {
	name    string
	measure measurement
}

// nothing is the largest cost per operation that counts as none. The Go runtime and timers allocate a little, too.
const nothing = 0.01

// growthRow compares a cost at two sizes. Its aim is one of maxRatio and maxLarge.
type growthRow struct {
	name, what, unit   string
	small, large       growthSize
	maxRatio, maxLarge float64
}

// growthRows returns the rows with all sizes divided by divisor, so that a test can use small ones.
func growthRows(divisor int) []growthRow {
	sized := func(n int, unit string, measure func(ctx context.Context, n int) (float64, error)) growthSize {
		n = max(n/divisor, 1)
		return growthSize{fmt.Sprintf("%d %s", n, unit), func(ctx context.Context) (float64, error) { return measure(ctx, n) }}
	}
	appends := func(ctx context.Context, callers int) (float64, error) {
		return appendCost(ctx, callers, 200_000/divisor)
	}
	deliveries := func(ctx context.Context, subs int) (float64, error) {
		return deliveryCost(ctx, subs, 1_000_000/divisor)
	}
	memory := func(ctx context.Context, events int) (float64, error) {
		return idleMemory(ctx, max(200/divisor, 1), events)
	}
	catchUp := func(store string) growthSize {
		return growthSize{store, func(ctx context.Context) (float64, error) { return catchUpTime(ctx, store, 200_000/divisor) }}
	}
	const cpuTime = "us CPU"
	return []growthRow{
		{
			name: "waiting", what: "a waiting caller gives up", unit: cpuTime, maxRatio: 1.5,
			small: sized(10_000, "callers", givingUpCost), large: sized(200_000, "callers", givingUpCost),
		},
		{
			name: "appends", what: "an append", unit: cpuTime, maxRatio: 1.5,
			small: sized(1000, "callers", appends), large: sized(10_000, "callers", appends),
		},
		{
			name: "deliveries", what: "a delivery, with the server", unit: cpuTime, maxRatio: 1.5,
			small: sized(500, "subscriptions", deliveries), large: sized(20_000, "subscriptions", deliveries),
		},
		{
			name: "memory", what: "an idle subscription after a burst", unit: "KB", maxLarge: 32,
			small: sized(200, "events", memory), large: sized(5000, "events", memory),
		},
		{
			name: "listener", what: "an event while a listener catches up", unit: "us", maxRatio: 2,
			small: catchUp(memoryStore), large: catchUp(fileStore),
		},
		{
			name: "listener", what: "an event while a listener catches up", unit: "us", maxRatio: 2,
			small: catchUp(memoryStore), large: catchUp(boltStore),
		},
	}
}

// growthResult has the medians of all rounds of a row.
type growthResult struct {
	Case       string     `json:"case"`
	What       string     `json:"what"`
	Unit       string     `json:"unit"`
	SmallSize  string     `json:"small_size"`
	Small      float64    `json:"small"`
	LargeSize  string     `json:"large_size"`
	Large      float64    `json:"large"`
	Ratio      float64    `json:"ratio"`
	RatioRange [2]float64 `json:"ratio_range"`
	Aim        string     `json:"aim"`
	Reached    bool       `json:"reached"`
}

// measure runs both sizes in each round.
func (r *growthRow) measure(rounds int) (growthResult, error) {
	result := growthResult{Case: growthCase + "/" + r.name, What: r.what, Unit: r.unit, SmallSize: r.small.name, LargeSize: r.large.name}
	var costs [2][]float64
	var ratios []float64
	for round := range rounds {
		for i, size := range []growthSize{r.small, r.large} {
			debug.FreeOSMemory() // so that no measurement pays for the garbage of another one, or gets its memory
			ctx, cancel := context.WithTimeout(context.Background(), growthTimeout)
			cost, err := size.measure(ctx)
			cancel()
			if err != nil {
				return result, fmt.Errorf("%s with %s: %w", result.Case, size.name, err)
			}
			costs[i] = append(costs[i], cost)
		}
		ratios = append(ratios, costs[1][round]/max(costs[0][round], nothing))
	}
	ratio := newSpread(ratios)
	result.Small, result.Large = newSpread(costs[0]).median, newSpread(costs[1]).median
	result.Ratio, result.RatioRange = ratio.median, [2]float64{ratio.low, ratio.high}
	if r.maxLarge > 0 {
		result.Aim, result.Reached = fmt.Sprintf("under %g %s", r.maxLarge, r.unit), result.Large < r.maxLarge
	} else {
		result.Aim, result.Reached = fmt.Sprintf("at most %g times", r.maxRatio), result.Ratio <= r.maxRatio
	}
	return result, nil
}

// growth measures the rows and prints them. A missed aim is not an error.
func growth(rows []growthRow, rounds int, asJSON bool, out, progress io.Writer) error {
	loadBefore := loadAverage()
	results := make([]growthResult, len(rows))
	for i := range rows {
		_, _ = fmt.Fprintf(progress, "%s/%s\n", growthCase, rows[i].name)
		var err error
		if results[i], err = rows[i].measure(rounds); err != nil {
			return err
		}
	}
	if asJSON {
		e := json.NewEncoder(out)
		e.SetIndent("", "  ")
		return e.Encode(results)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintf(w, "server: %s; load average: %s before, %s after\n\n", embeddedServer, loadBefore, loadAverage())
	_, _ = fmt.Fprintln(w, "case\tcost of\tsmall\tlarge\tratio\trange\taim\t")
	for _, r := range results {
		verdict := "reached"
		if !r.Reached {
			verdict = "MISSED"
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s: %.2f %s\t%s: %.2f %s\t%.2f\t%.2f..%.2f\t%s\t%s\n", r.Case, r.What,
			r.SmallSize, r.Small, r.Unit, r.LargeSize, r.Large, r.Unit, r.Ratio, r.RatioRange[0], r.RatioRange[1], r.Aim, verdict)
	}
	return w.Flush()
}
