package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
)

const module = "github.com/goeventstore/eventstore"

// event is a line of the output of go test -json.
type event struct {
	Action, Package, Test, Output string
}

// A progress has the output of a package whose tests are running, and the tests that have not passed yet.
type progress struct {
	printed []event
	failing map[string]bool // tests that have failed or are still running
}

// record reads the output of go test -json. It writes to out what go test prints without -json: a line for each
// package, and the output of failed tests. It writes to results a line for each test that has ended.
func record(in io.Reader, out, results io.Writer) error {
	runs := map[string]*progress{}
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadString('\n')
		if line != "" {
			if werr := recordLine(line, runs, out, results); werr != nil {
				return werr
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func recordLine(line string, runs map[string]*progress, out, results io.Writer) error {
	var e event
	if err := json.Unmarshal([]byte(line), &e); err != nil {
		_, err = io.WriteString(out, line) // a line of the go command itself
		return err
	}
	if e.Action == "build-output" {
		_, err := io.WriteString(out, e.Output)
		return err
	}
	if e.Package == "" {
		return nil
	}
	r := runs[e.Package]
	if r == nil {
		r = &progress{failing: map[string]bool{}}
		runs[e.Package] = r
	}
	switch e.Action {
	case "run":
		r.failing[e.Test] = true
	case "output":
		r.printed = append(r.printed, e)
	case "pass", "skip", "fail":
		if e.Test == "" {
			delete(runs, e.Package)
			return r.print(e.Action, out)
		}
		if e.Action != "fail" {
			delete(r.failing, e.Test)
		}
		folder := strings.TrimPrefix(strings.TrimPrefix(e.Package, module), "/")
		if folder == "" {
			folder = "."
		}
		_, err := fmt.Fprintf(results, "%s\t%s\t%s\n", e.Action, folder, e.Test)
		return err
	}
	return nil
}

// print prints the output of a package that has ended.
func (r *progress) print(action string, out io.Writer) error {
	for _, e := range r.printed {
		verdict := strings.HasPrefix(e.Output, "ok  \t") || strings.HasPrefix(e.Output, "?   \t")
		switch {
		case e.Test == "" && (action == "fail" || verdict):
		case e.Test != "" && r.failing[e.Test] && !strings.HasPrefix(e.Output, "=== "):
		default:
			continue
		}
		if _, err := io.WriteString(out, e.Output); err != nil {
			return err
		}
	}
	return nil
}

// results has the result of each test.
type results map[named]string

func parseResults(in io.Reader) (results, error) {
	have := results{}
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		columns := strings.Split(lines.Text(), "\t")
		if len(columns) != 3 {
			return nil, fmt.Errorf("expected a result, a folder and a test, got %q", lines.Text())
		}
		have.add(named{columns[1], columns[2]}, columns[0])
	}
	return have, lines.Err()
}

// rank decides which result counts when a test has run several times. A failure counts more than a success, and a
// success more than a skip.
var rank = map[string]int{"skip": 1, "pass": 2, "fail": 3}

func (r results) add(test named, action string) {
	if rank[action] > rank[r[test]] {
		r[test] = action
	}
}

// of describes the result of a test and its subtests.
func (r results) of(test named) string {
	switch r[test] {
	case "":
		return "did not run"
	case "fail":
		return "failed"
	case "skip":
		return "was skipped"
	}
	for other, action := range r {
		if action == "skip" && other.folder == test.folder && strings.HasPrefix(other.test, test.test+"/") {
			return "skipped a subtest: " + other.test
		}
	}
	return "pass"
}
