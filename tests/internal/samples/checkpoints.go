// Package samples has what the writers and the tests of the samples in testdata/formats share: checkpoints and leases,
// which every store has in a format of its own.
//
// Writers are copied into a checkout of the commit whose samples they write, so they must compile there.
package samples

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// A Checkpoint is what a store has for a name.
type Checkpoint struct {
	Name  string
	At    eventstore.Checkpoint
	None  bool   // there is a lease and no checkpoint
	Lease string // held, released, expired; "-" for none
}

// ReadCheckpoints returns what the stores of a folder of testdata/formats have. The file checkpoints.txt says it. Each
// line has a name in quotes, a checkpoint or "none", and a lease, with tabs between them.
func ReadCheckpoints(folder string) (all []Checkpoint, err error) {
	file := filepath.Join(folder, "checkpoints.txt")
	b, err := os.ReadFile(file) // #nosec G304 -- of this repository
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(b)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(fields) != 3 {
			return nil, fmt.Errorf("%s: %q has not three fields", file, line)
		}
		c := Checkpoint{None: fields[1] == "none", Lease: fields[2]}
		if c.Name, err = strconv.Unquote(fields[0]); err != nil {
			return nil, fmt.Errorf("%s: %q: %w", file, line, err)
		}
		if !c.None {
			if err := c.At.UnmarshalText([]byte(fields[1])); err != nil {
				return nil, fmt.Errorf("%s: %q: %w", file, line, err)
			}
		}
		all = append(all, c)
	}
	return all, nil
}

// Save saves all checkpoints. Before each of them it saves another one for the same name, which the store has to
// replace.
func Save(ctx context.Context, store listener.Store, all []Checkpoint) error {
	for _, c := range all {
		if c.None {
			continue
		}
		for _, at := range []eventstore.Checkpoint{eventstore.After(0), c.At} {
			if err := store.Save(ctx, c.Name, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// Lease acquires the leases. It releases those that are to be released.
func Lease(ctx context.Context, store listener.Leaser, all []Checkpoint) error {
	for _, c := range all {
		if c.Lease == "-" {
			continue
		}
		ttl := 100 * 365 * 24 * time.Hour // as good as for ever
		if c.Lease == "expired" {
			ttl = time.Millisecond
		}
		l, err := store.Acquire(ctx, c.Name, "somebody", ttl)
		if err != nil {
			return fmt.Errorf("%q: %w", c.Name, err)
		}
		if c.Lease == "released" {
			if err := l.Release(ctx); err != nil {
				return fmt.Errorf("%q: %w", c.Name, err)
			}
		}
	}
	return nil
}
