// Command witness records how a server answers gRPC calls, in one file for each scenario. Its test compares the embedded
// server with such recordings of real servers. testdata/captures/grpc/README.md explains the files.
//
//	go run ./tests/official/witness -addr 127.0.0.1:2113 -tls -out FOLDER
//
// A run writes, deletes, restarts and scavenges, so it accepts only loopback addresses. It takes about two minutes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/tests/official/witness/record"
)

// scenario is a series of calls. Its requests are in the text format of protobuf.
type scenario struct {
	name string
	run  func(*record.Session)
}

// On one server, the scenarios that do not disturb each other run at the same time. The others follow one by one.
var (
	together = slices.Concat(properties, persistent, consumers, users, projections, appends, batches,
		reads, subscriptions, deletions, names, features, multis)
	alone = slices.Concat(alls, roles, limits, multisAlone, indexes, operations)
)

func main() {
	if err := run(); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "witness:", err)
		os.Exit(1)
	}
}

func run() error {
	var server record.Server
	flag.StringVar(&server.Addr, "addr", "127.0.0.1:2113", "loopback `address` of the server")
	flag.StringVar(&server.User, "user", "admin", "login of an administrator")
	flag.StringVar(&server.Password, "password", "changeit", "password of the administrator")
	flag.BoolVar(&server.TLS, "tls", false, "use TLS, and accept any certificate")
	flag.DurationVar(&server.Quiet, "quiet", quiet, "after so much silence, expect no more messages of a subscription")
	flag.DurationVar(&server.CallTimeout, "patience", callTimeout, "deadline of a call")
	only := flag.String("only", "", "run the scenarios whose names match `REGEXP`")
	out := flag.String("out", "recording", "write the files to `FOLDER`")
	shutdown := flag.Bool("shutdown", false, "at the end let the node resign, and shut it down")
	flag.Parse()

	chosen, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	if *shutdown {
		alone = append(alone, ending...)
	}
	other := func(s scenario) bool { return !chosen.MatchString(s.name) }
	if err := os.MkdirAll(*out, 0o750); err != nil {
		return err
	}
	if err := ready(server); err != nil {
		return err
	}
	return errors.Join(
		playAll(slices.DeleteFunc(together, other), server, *out, 4),
		playAll(slices.DeleteFunc(alone, other), server, *out, 1),
	)
}

// The times with which the recordings were made.
const quiet, callTimeout = 500 * time.Millisecond, 5 * time.Second

// playAll writes a file for each scenario.
func playAll(scenarios []scenario, server record.Server, folder string, parallel int) error {
	var running sync.WaitGroup
	places := make(chan bool, parallel) // has a value for each scenario that runs
	failures := make([]error, len(scenarios))
	for i, s := range scenarios {
		places <- true
		running.Go(func() {
			defer func() { <-places }()
			lines, codes, err := play(s, server)
			if err == nil {
				err = os.WriteFile(filepath.Join(folder, s.name+".jsonl"), lines, 0o600)
			}
			if err != nil {
				failures[i] = fmt.Errorf("%s: %w", s.name, err)
			}
			_, _ = fmt.Fprintf(os.Stderr, "%-26s %v\n", s.name, codes)
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// play runs a scenario on a connection of its own. It returns the recording, and how many calls ended with each code.
func play(s scenario, server record.Server) (lines []byte, codes map[string]int, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(2*time.Minute, cancel).Stop() // a deadline would be sent to the server
	session, err := record.Start(ctx, server)
	if err != nil {
		return nil, nil, err
	}
	defer session.Close()
	func() {
		defer func() {
			if reason := recover(); reason != nil {
				session.Fail(reason)
			}
		}()
		s.run(session)
	}()
	lines, err = session.Lines()
	return lines, session.Codes(), err
}

// ready waits up to a minute until the server stores an event.
func ready(server record.Server) error {
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		lines, codes, err := play(scenario{"ready", func(s *record.Session) {
			s.Call("streams.Append", write(s.Name("ready"), "any{}", event("ready", "{}"))...)
		}}, server)
		if err != nil || codes["OK"] == 1 {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("no event could be written to %s: %s", server.Addr, lines)
		}
	}
}
