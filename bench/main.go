// Command bench compares this library with other clients:
//
//	go run -C bench .                               # all cases, as a table
//	go run -C bench . -case append128 -rounds 3     # one case
//	go run -C bench . -json                         # as JSON
//	go run -C bench . -server embedded              # against the embedded server, or tcp://user:password@host:port
//	go run -C bench . -case append1 -profile DIR    # with CPU profiles of the library
//	go run -C bench . -case grpc                    # over gRPC, against the official client
//	go run -C bench . -case catchup                 # subscriptions at several latencies, against the official client
//	go run -C bench . -case growth                  # costs at a small and a large size
//
// README.md explains the cases, the contenders and the result.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/bench/contend"
)

func main() {
	if len(os.Args) == 2 { // this process was started by another one of this program
		if role := roles[os.Args[1]]; role != nil {
			if err := role(); err != nil {
				_, _ = fmt.Fprintln(os.Stderr, err)
				os.Exit(1)
			}
			return
		}
	}
	if err := run(os.Args[1:], os.Stdout, os.Stderr); err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			_, _ = fmt.Fprintln(os.Stderr, "bench:", err)
		}
		os.Exit(1)
	}
}

const (
	roleContender = "be-contender"
	roleServer    = "be-server"
)

var roles = map[string]func() error{
	roleContender: func() error { return contend.Main(newLibrary) },
	roleServer:    serve,
}

type options struct {
	server  string
	rounds  int
	run     time.Duration
	profile string
	strict  bool
}

func run(args []string, out, progress io.Writer) error {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(progress)
	only := f.String("case", "", "cases to run, separated by commas (default: all over TCP; grpc and catchup are groups over gRPC; growth runs alone)")
	f.IntVar(&o.rounds, "rounds", 5, "how often each contender runs each case; growth has 3 without this flag")
	f.DurationVar(&o.run, "time", 600*time.Millisecond, "how long each run takes, after a quarter of this time to warm up")
	f.StringVar(&o.server, "server", cannedServer, "canned, embedded, or tcp://user:password@host:port of a real server")
	asJSON := f.Bool("json", false, "print JSON instead of a table")
	f.StringVar(&o.profile, "profile", "", "directory for CPU profiles of the library")
	f.BoolVar(&o.strict, "strict", false, "fail when a contender fails, except for one that cannot be built")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; -help shows the flags", f.Arg(0))
	}
	if o.rounds < 1 || o.run <= 0 {
		return fmt.Errorf("-rounds and -time must be more than 0, got %d and %v", o.rounds, o.run)
	}
	if rows := chooseGrowth(*only); len(rows) > 0 {
		rounds := growthRounds
		f.Visit(func(set *flag.Flag) {
			if set.Name == "rounds" {
				rounds = o.rounds
			}
		})
		return growth(rows, rounds, *asJSON, out, progress)
	}
	chosen, err := choose(*only)
	if err != nil {
		return err
	}
	results, err := compare(&o, chosen, progress)
	if err != nil {
		return err
	}
	if *asJSON {
		err = results.json(out)
	} else {
		err = results.table(out)
	}
	if o.strict {
		err = errors.Join(err, results.failures())
	}
	return err
}

func choose(names string) ([]benchCase, error) {
	if names == "" {
		return cases, nil
	}
	if names == grpcCase {
		return grpcCases, nil
	}
	all := slices.Concat(cases, grpcCases, catchUpCases)
	var chosen []benchCase
	for name := range strings.SplitSeq(names, ",") {
		if group := catchUpGroup(name); len(group) > 0 {
			chosen = append(chosen, group...)
			continue
		}
		i := slices.IndexFunc(all, func(c benchCase) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown case %q; the cases are %s, or %s alone", name, caseNames(), growthCase)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// chooseGrowth returns all rows for "growth", and those with one name for "growth/NAME".
func chooseGrowth(name string) []growthRow {
	return slices.DeleteFunc(growthRows(1), func(r growthRow) bool { return name != growthCase && name != growthCase+"/"+r.name })
}
