package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/bench/contend/orders"
)

// smallShare is how many times fewer events sqlstore gets, because it needs a round trip for each.
const smallShare = 50

// benchCase is a contender on a network.
type benchCase struct{ network, contender string }

func (c benchCase) String() string { return c.network + "/" + c.contender }

// arena runs contenders, each in a new process.
type arena struct {
	db           *database
	large, small *eventLog
	official     string // the program with the official client
}

// measure returns the result of each case in each round.
func measure(ctx context.Context, db *database, cases []benchCase, o options, progress io.Writer) (_ map[benchCase][]contend.Result, err error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	a := &arena{db: db, official: filepath.Join(dir, officialLoop)}
	if slices.ContainsFunc(cases, func(c benchCase) bool { return c.contender == officialLoop }) {
		if err := buildOfficial(ctx, a.official); err != nil {
			return nil, err
		}
	}
	a.large, err = startLog(ctx, o.events/eventsPerOrder)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.large.stop()) }() //nolint:contextcheck // also after ctx has ended
	a.small, err = startLog(ctx, max(1, a.large.count/smallShare))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.small.stop()) }() //nolint:contextcheck // also after ctx has ended
	results := map[benchCase][]contend.Result{}
	for round := range o.rounds {
		_, _ = fmt.Fprintf(progress, "round %d of %d\n", round+1, o.rounds)
		for i := range cases {
			c := cases[(i+round)%len(cases)] // another one begins in each round
			profile := ""
			if o.profiles != "" {
				profile = filepath.Join(o.profiles, fmt.Sprintf("%s-%s-%d.prof", c.network, c.contender, round))
			}
			result, err := a.run(ctx, c, profile)
			if err != nil {
				return nil, fmt.Errorf("%v: %w", c, err)
			}
			results[c] = append(results[c], result)
		}
	}
	return results, nil
}

// run builds the read model from the start. It then starts the contender again, which changes no row if the first
// process has saved its checkpoint.
func (a *arena) run(ctx context.Context, c benchCase, profile string) (contend.Result, error) {
	log := a.large
	if c.contender == unqueued {
		log = a.small
	}
	if err := a.db.reset(ctx); err != nil {
		return contend.Result{}, err
	}
	task := orders.Task{Contender: c.contender, Server: log.target, Database: a.db.sources[c.network], Profile: profile}
	result, err := a.start(ctx, task)
	if err != nil {
		return result, err
	}
	result.Ops = int64(log.count * eventsPerOrder)
	if err := a.db.check(ctx, c.contender, log.count); err != nil {
		return result, err
	}
	task.Profile = ""
	if _, err := a.start(ctx, task); err != nil {
		return result, fmt.Errorf("after a restart: %w", err)
	}
	return result, a.db.check(ctx, c.contender, log.count)
}

func (a *arena) start(ctx context.Context, task orders.Task) (result contend.Result, err error) {
	program, err := os.Executable()
	if err != nil {
		return result, err
	}
	if task.Contender == officialLoop {
		program = a.official
	}
	input, err := json.Marshal(task)
	if err != nil {
		return result, err
	}
	cmd := exec.CommandContext(ctx, program, roleContender) //nolint:gosec // this program, or one that it has built
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), os.Stderr
	output, err := cmd.Output()
	if err != nil {
		return result, err
	}
	err = json.Unmarshal(output, &result)
	return result, err
}

// buildOfficial builds the contender with the official client, which is in a module of its own.
func buildOfficial(ctx context.Context, program string) error {
	goMod, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("find the module bench: %w", err)
	}
	source := filepath.Join(filepath.Dir(strings.TrimSpace(string(goMod))), "official")
	out, err := exec.CommandContext(ctx, "go", "build", "-C", source, "-o", program, "./readmodel").CombinedOutput() //nolint:gosec // see above
	if err != nil {
		return fmt.Errorf("build the official client; start this with go run -C bench ./readmodel, or leave it out with -case: %w: %s", err, out)
	}
	return nil
}
