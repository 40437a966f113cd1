// Command apiuse writes a Go program that uses every exported name of the API texts that tests/compat keeps, in the
// way in which users could use it when the texts were made:
//
//	go run ./tests/compat/apiuse
//
// The texts have the form that tests/repo/apidump writes. The program is part of the tests of tests/compat: it no
// longer compiles when a release removes a name or changes what a name stands for.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The folders, from the root of the module.
const (
	compat = "tests/compat"
	texts  = compat + "/api"
)

func main() {
	if err := write("."); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "apiuse:", err)
		os.Exit(1)
	}
}

// write writes the files of the program.
func write(root string) error {
	programs, err := generate(root)
	if err != nil {
		return err
	}
	for name, text := range programs {
		if err := os.WriteFile(filepath.Join(root, compat, name), text, 0o644); err != nil { //nolint:gosec // as readable as the code
			return err
		}
	}
	return nil
}

// generate returns the files of the program by their names, one for each API text.
func generate(root string) (map[string][]byte, error) {
	names, err := filepath.Glob(filepath.Join(root, texts, "*", "*.txt"))
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, errors.New("no API texts: is this the folder of the module?")
	}
	programs := make(map[string][]byte, len(names))
	for _, name := range names {
		text, err := os.ReadFile(name) // #nosec G304 -- of this repository
		if err != nil {
			return nil, err
		}
		commit := filepath.Base(filepath.Dir(name))
		pkg := strings.TrimSuffix(filepath.Base(name), ".txt")
		program, err := use(string(text), commit+"/"+pkg+".txt")
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		programs["api_"+commit+"_"+strings.ReplaceAll(pkg, "-", "_")+"_test.go"] = program
	}
	return programs, nil
}
