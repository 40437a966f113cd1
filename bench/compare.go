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
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
)

// runTimeout is the longest time for one run, with the start of its server.
const runTimeout = time.Minute

// errNotBuilt says that a contender cannot be built on this machine.
var errNotBuilt = errors.New("the contender cannot be built here")

// entry has the results of one contender in one case.
type entry struct {
	rounds []contend.Result
	err    error // why it has failed; then its rounds do not count
}

// results has the results of all cases.
type results struct {
	cases  []benchCase
	bench  map[string]map[string]*entry // by case and contender
	server *target
	loads  [2]string // load averages before and after
}

// compare runs the cases. Before the rounds, each contender runs against the embedded server, to check what it stores
// and reads.
func compare(o *options, chosen []benchCase, progress io.Writer) (*results, error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	r := &results{cases: chosen, bench: make(map[string]map[string]*entry), server: o.server}
	r.loads[0] = loadAverage()
	for i := range chosen {
		c := &chosen[i]
		_, _ = fmt.Fprintln(progress, c.name)
		contenders := c.contenders()
		peerProgram, peerErr := buildPeer(dir, contenders[1])
		entries := make(map[string]*entry)
		r.bench[c.name] = entries
		for _, name := range contenders {
			e := new(entry)
			entries[name] = e
			if name == contenders[1] && peerErr != nil {
				e.err = peerErr
				continue
			}
			if err := verify(c, name, peerProgram); err != nil {
				e.err = fmt.Errorf("check with the embedded server: %w", err)
			}
		}
		for round := range o.rounds {
			for j := range contenders {
				name := contenders[(j+round)%len(contenders)] // another contender begins in each round
				e := entries[name]
				if e.err != nil {
					continue
				}
				t := c.task
				t.Contender, t.Run, t.Warm = name, o.run, o.run/4
				if o.profile != "" && name == library {
					t.Profile = filepath.Join(o.profile, fmt.Sprintf("%s-%d.prof", strings.ReplaceAll(c.name, "/", "-"), round))
				}
				one, err := runOnce(o.server, t, peerProgram, nil)
				e.rounds, e.err = append(e.rounds, one), err
			}
		}
	}
	r.loads[1] = loadAverage()
	return r, nil
}

// buildPeer builds another client, which is a separate module, unless dir has it.
func buildPeer(dir, peer string) (program string, err error) {
	program = filepath.Join(dir, peer)
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	if _, err := os.Stat(filepath.Join(peer, "go.mod")); err != nil {
		return "", fmt.Errorf("%w: run this with go run -C bench . (%w)", errNotBuilt, err)
	}
	out, err := exec.CommandContext(context.Background(), "go", "build", "-C", peer, "-o", program, ".").CombinedOutput() //nolint:gosec // constant arguments
	if err != nil {
		return "", fmt.Errorf("%w: %w: %s", errNotBuilt, err, out)
	}
	return program, nil
}

// verify runs a contender for a number of steps against the embedded server, and checks the result.
func verify(c *benchCase, name, peerProgram string) error {
	t := c.task
	t.Contender, t.Count = name, 3
	switch {
	case t.Group != "":
		t.Count = int64(t.Events)
	case !t.Read:
		t.Count = int64(3*t.InFlight + 1)
	}
	_, err := runOnce(&target{kind: embeddedServer}, t, peerProgram, func(ctx context.Context, b *backend, r *contend.Result) error {
		if t.Read {
			if want := t.Count * int64(t.Events); r.Ops != want {
				return fmt.Errorf("the contender reports %d events, want %d", r.Ops, want)
			}
			return nil
		}
		if r.Ops != t.Count {
			return fmt.Errorf("the contender reports %d operations, want %d", r.Ops, t.Count)
		}
		if t.Group != "" {
			return nil // backend.check does this after every run
		}
		t.Stream = b.stream
		return checkStored(ctx, b, &t)
	})
	return err
}

// checkStored returns an error unless the streams have one event for each append, each with its own ID.
func checkStored(ctx context.Context, b *backend, t *contend.Task) error {
	ids := make(map[uuid.UUID]struct{})
	n := int64(0)
	_, want := contend.Payload(t.Size)
	for _, stream := range slices.Compact(t.Streams()) {
		for e, err := range b.client.ReadStream(ctx, stream, eventstore.Start) {
			if errors.Is(err, eventstore.ErrStreamNotFound) { // the other callers have made all appends
				break
			}
			if err != nil {
				return err
			}
			if !bytes.Equal(e.Event.Data, want) || e.Event.Type != contend.EventType || !e.Event.JSON {
				return fmt.Errorf("event %d of the stream is %+v", e.Event.Number, e.Event)
			}
			ids[e.Event.ID] = struct{}{}
			n++
		}
	}
	if n != t.Count || int64(len(ids)) != n {
		return fmt.Errorf("%d events with %d ids are stored after %d appends", n, len(ids), t.Count)
	}
	return nil
}

// runOnce runs a contender once against a new server. If inspect is not nil, it is called after the run, before the
// server ends.
func runOnce(on *target, t contend.Task, peerProgram string, inspect func(context.Context, *backend, *contend.Result) error) (r contend.Result, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	if t.Group != "" && t.Count == 0 && on.kindFor(&t) != cannedServer {
		t.Events, t.Most = storedEvents, storedEvents
	}
	b, err := start(ctx, on, &t)
	if err != nil {
		return r, fmt.Errorf("start the server: %w", err)
	}
	t.Addr, t.User, t.Password, t.Stream, t.After = b.addrFor(&t), b.user, b.password, b.stream, b.after
	if r, err = runContender(ctx, &t, peerProgram); err == nil && inspect != nil {
		err = inspect(ctx, b, &r)
	}
	if err == nil {
		err = b.check(ctx, &t, &r)
	}
	return r, errors.Join(err, b.close(ctx))
}

// runContender runs the process of a contender.
func runContender(ctx context.Context, t *contend.Task, peerProgram string) (r contend.Result, err error) {
	task, err := json.Marshal(t) //nolint:gosec // the process needs the password
	if err != nil {
		return r, err
	}
	exe, err := os.Executable()
	if err != nil {
		return r, err
	}
	cmd := exec.CommandContext(ctx, exe, roleContender) //nolint:gosec // it starts itself
	if t.Contender == peer || t.Contender == official {
		cmd = exec.CommandContext(ctx, peerProgram)
	}
	var out, failure strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(string(task)), &out, &failure
	if err := cmd.Run(); err != nil {
		return r, fmt.Errorf("%w: %s", err, shorten(failure.String()))
	}
	return r, json.Unmarshal([]byte(out.String()), &r)
}

// shorten returns the beginning and the end of a long error output.
func shorten(s string) string {
	const most = 300
	s = strings.TrimSpace(s)
	if len(s) > most {
		s = s[:most/2] + " ... " + s[len(s)-most/2:]
	}
	return s
}

func loadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	if f := strings.Fields(string(b)); len(f) >= 3 {
		return strings.Join(f[:3], " ")
	}
	return "unknown"
}
