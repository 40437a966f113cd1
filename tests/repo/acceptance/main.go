// Command acceptance checks the tests that testdata/acceptance.tsv names. The table lists what was promised, and the
// tests for each promise. CI sends the output of all tests through the command record, and then runs the command
// check:
//
//	go test -json ./... | go run ./tests/repo/acceptance record results
//	go run ./tests/repo/acceptance check results
//
// The first command prints what go test prints without -json, and appends the result of each test to the file. The
// second command fails if a test of the table did not run, failed or was skipped.
package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
)

// tablePath is the path of the table from the root folder.
const tablePath = "testdata/acceptance.tsv"

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "acceptance:", err)
		os.Exit(1)
	}
}

func run(args []string, in io.Reader, out io.Writer) error {
	switch {
	case len(args) == 2 && args[0] == "record":
		return recordTo(args[1], in, out)
	case len(args) == 2 && args[0] == "check":
		return checkAgainst(args[1], out)
	}
	return fmt.Errorf("usage: acceptance record FILE, or acceptance check FILE; got the arguments %q", args)
}

func recordTo(name string, in io.Reader, out io.Writer) error {
	f, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600) // #nosec G304 G703 -- the user names the file
	if err != nil {
		return err
	}
	results := bufio.NewWriter(f)
	err = record(in, out, results)
	if ferr := results.Flush(); err == nil {
		err = ferr
	}
	if ferr := f.Close(); err == nil {
		err = ferr
	}
	return err
}

func checkAgainst(name string, out io.Writer) error {
	b, err := os.ReadFile(tablePath)
	if err != nil {
		return err
	}
	rows, err := parseTable(string(b))
	if err != nil {
		return fmt.Errorf("%s: %w", tablePath, err)
	}
	f, err := os.Open(name) // #nosec G304 G703 -- the user names the file
	if err != nil {
		return fmt.Errorf("read the results: %w (run the tests with 'acceptance record' first)", err)
	}
	defer func() { _ = f.Close() }()
	have, err := parseResults(f)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	problems, tests := check(rows, have)
	for _, p := range problems {
		_, _ = fmt.Fprintln(out, p)
	}
	if len(problems) > 0 {
		return fmt.Errorf("%d tests that %s names did not pass", len(problems), tablePath)
	}
	held := 0
	for _, r := range rows {
		if len(r.tests) > 0 {
			held++
		}
	}
	_, err = fmt.Fprintf(out, "%d promises: %d have tests (%d in all, which passed), and the others have a note that says why not\n", len(rows), held, tests)
	return err
}
