// Command servercost compares the CPU time of the embedded server with that of the canned server, which only counts
// requests:
//
//	go run -C bench ./servercost               # prints a table
//	go run -C bench ./servercost -gate         # only the rows with a limit
//	go run -C bench ./servercost -profile DIR  # also writes CPU profiles of the embedded server
//
// Each server runs in its own process. A load generator in another process sends requests that it has encoded before.
// The cost of a server is the CPU time of its process, user and system. The absolute numbers depend on the machine. The
// ratio compares the cheapest round of each server, because other work on the machine can only make a round more
// expensive. The other columns are from the same round. A limit is the highest ratio that an idle machine should show.
// The command only prints it, because a busy machine can exceed it.
//
// The cost of the canned server depends mostly on how many requests arrive with one read. One row with a limit has the
// client of this library with 1,024 callers, which sends their requests together. Other rows have a fixed number of
// requests in each write, or as many as possible.
//
// In the rows with "memory" the load runs in the process of the server, over the in-memory network of the tests. Their
// cost includes the load, and they have no limit.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"text/tabwriter"
	"time"

	"github.com/goeventstore/eventstore/bench/contend"
)

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 5, "how often each server is measured in each case")
	flag.BoolVar(&o.gate, "gate", false, "measure only the cases with a limit; a ratio over its limit is no error")
	flag.StringVar(&o.profile, "profile", "", "folder for CPU profiles of the embedded server")
	child := flag.String("child", "", "for internal use: run the server with this name")
	memory := flag.Bool("memory", false, "for internal use, with -child: use the in-memory network")
	profile := flag.String("cpuprofile", "", "for internal use, with -child: file for a CPU profile")
	flag.Parse()
	var err error
	if *child != "" {
		err = runChild(*child, *memory, *profile)
	} else {
		err = compare(&o, os.Stdout)
	}
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "servercost:", err)
		os.Exit(1)
	}
}

type options struct {
	rounds  int
	gate    bool
	profile string
}

// sample is the result of one server in one round.
type sample struct {
	Cost    contend.Cost
	Ops     int
	Elapsed time.Duration
}

func (s *sample) perOp() time.Duration { return s.Cost.CPU / time.Duration(s.Ops) }

// samples has the cheapest round of each server.
type samples [len(servers)]sample

func (s *samples) ratio() float64 { return float64(s[1].perOp()) / float64(s[0].perOp()) }

// compare measures all cases and prints them.
func compare(o *options, out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintln(w, "case\tserver\tCPU/op\tops/s\tallocs/op\tB/op\tratio\tlimit\t")
	for i := range cases {
		c := &cases[i]
		if o.gate && c.Limit == 0 {
			continue
		}
		best, err := c.best(o)
		if err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
		c.print(w, &best)
	}
	return w.Flush()
}

// best measures a case and returns the cheapest round of each server.
func (c *loadCase) best(o *options) (best samples, err error) {
	for round := range o.rounds {
		for i := range servers {
			i = (i + round) % len(servers) // another server begins in each round
			profile := ""
			if o.profile != "" && servers[i] == embedded {
				profile = filepath.Join(o.profile, fmt.Sprintf("%s-%d.prof", c.fileName(), round))
			}
			s, err := c.measure(servers[i], profile)
			if err != nil {
				return best, fmt.Errorf("the %s server: %w", servers[i], err)
			}
			if round == 0 || s.perOp() < best[i].perOp() {
				best[i] = s
			}
		}
	}
	return best, nil
}

func (c *loadCase) print(w io.Writer, best *samples) {
	for i, name := range servers {
		s := &best[i]
		ops := float64(s.Ops)
		_, _ = fmt.Fprintf(w, "%s\t%s\t%v\t%.0f\t%.3f\t%.0f\t", c.Name, name, s.perOp(),
			ops/s.Elapsed.Seconds(), float64(s.Cost.Allocs)/ops, float64(s.Cost.Bytes)/ops)
		switch {
		case name != embedded:
			_, _ = fmt.Fprintln(w, "\t\t")
		case c.Limit == 0:
			_, _ = fmt.Fprintf(w, "%.1f\t\t\n", best.ratio())
		default:
			_, _ = fmt.Fprintf(w, "%.1f\t%.0f\t\n", best.ratio(), c.Limit)
		}
	}
}
