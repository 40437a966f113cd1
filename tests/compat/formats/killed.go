package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
)

const (
	killedStream = "numbers"
	killedAfter  = 40 // events
)

// numbered is how the data of an event can be found in the file.
var numbered = regexp.MustCompile(`"number-(\d{6})"`)

// killInMidWrite kills a process with a server that writes, until the file has an event behind the last one that a new
// server finds: its write was not at its end.
func killInMidWrite(ctx context.Context, folder string) error {
	return killUntil(ctx, folder, false, func() (bool, error) {
		last, err := lastNumber(ctx, folder)
		if err != nil {
			return false, err
		}
		return hasEventBehind(folder, last)
	})
}

// killInLargeAppend kills a process with a server, until the file has a part of a large append.
func killInLargeAppend(ctx context.Context, folder string) error {
	return killUntil(ctx, folder, true, func() (bool, error) { return hasUnfinished(folder) })
}

// hasUnfinished reports whether the file of a server has a part of a large append.
func hasUnfinished(folder string) (is bool, err error) {
	db, err := bbolt.Open(logFile(folder), 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return false, err
	}
	err = db.View(func(tx *bbolt.Tx) error {
		is = tx.Bucket([]byte("state")).Get([]byte("ahead")) != nil
		return nil
	})
	return is, errors.Join(err, db.Close())
}

// killUntil kills a process with a server that writes, until its file is as wanted.
func killUntil(ctx context.Context, folder string, large bool, wanted func() (bool, error)) error {
	for range 1000 {
		if err := killOnce(ctx, folder, large); err != nil {
			return err
		}
		if is, err := wanted(); is || err != nil {
			return err
		}
		if err := os.Remove(logFile(folder)); err != nil {
			return err
		}
	}
	return errors.New("the process was never killed in the middle of a write")
}

// hasEventBehind looks for an event with a larger number in the bytes of the file.
func hasEventBehind(folder string, last int64) (bool, error) {
	file, err := os.ReadFile(logFile(folder))
	if err != nil {
		return false, err
	}
	for _, found := range numbered.FindAllSubmatch(file, -1) {
		if n, _ := strconv.ParseInt(string(found[1]), 10, 64); n > last {
			return true, nil
		}
	}
	return false, nil
}

// killOnce starts this program with -write-until-killed and kills it when it has written some events.
func killOnce(ctx context.Context, folder string, large bool) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self, "-write-until-killed", folder, fmt.Sprint("-large=", large)) // #nosec G204 -- it is this program
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	lines := bufio.NewScanner(stdout)
	for range killedAfter {
		if !lines.Scan() {
			return errors.Join(errors.New("the process ended"), cmd.Wait())
		}
	}
	if large {
		time.Sleep(rand.N(400 * time.Millisecond)) // #nosec G404 -- it is for a sample
	}
	err = cmd.Process.Kill()
	_, _ = io.Copy(io.Discard, stdout)
	_ = cmd.Wait() // it was killed
	return err
}

// writeUntilKilled prints a line for each event that it has written. With large, it then writes a large append.
func writeUntilKilled(ctx context.Context, folder string, large bool) error {
	r, err := start(ctx, folder, "killed", func() time.Time { return written })
	if err != nil {
		return err
	}
	for n := 0; err == nil; n++ {
		if large && n == killedAfter {
			zeros := event("large", string(make([]byte, 1<<20)))
			return errors.Join(add("large", eventstore.Any, slices.Repeat([]eventstore.EventData{zeros}, 16)...)(ctx, r), r.close())
		}
		err = add(killedStream, eventstore.Any, event("counted", fmt.Sprintf(`"number-%06d"`, n)))(ctx, r)
		if err == nil {
			_, err = fmt.Fprintln(os.Stdout, n)
		}
	}
	return errors.Join(err, r.close())
}

// lastNumber returns the number of the last event that a server finds in a copy of the log.
func lastNumber(ctx context.Context, folder string) (n int64, err error) {
	err = onCopy(ctx, folder, func(ctx context.Context, r *running) error {
		e, err := r.client.LastEvent(ctx, killedStream)
		if err == nil {
			n = e.Event.Number
		}
		return err
	})
	return n, err
}
