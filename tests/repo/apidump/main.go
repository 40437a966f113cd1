// Command apidump writes the exported names of each package to a file in the folder api. The diff of a change then
// shows what users gain and lose:
//
//	go run ./tests/repo/apidump
//
// A test fails if a file is out of date. Packages in the folders internal, examples and cmd and in nested modules
// have no file, because users do not import them.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
)

const module = "github.com/goeventstore/eventstore"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := write(ctx, ".")
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "apidump:", err)
		os.Exit(1)
	}
}

// write updates the files in the folder api.
func write(ctx context.Context, root string) error {
	want, err := dumps(ctx, root)
	if err != nil {
		return err
	}
	have, err := files(root)
	if err != nil {
		return err
	}
	for name := range have {
		if _, ok := want[name]; !ok {
			if err := os.Remove(filepath.Join(root, "api", name)); err != nil {
				return err
			}
		}
	}
	for name, text := range want {
		if err := os.WriteFile(filepath.Join(root, "api", name), []byte(text), 0o644); err != nil { //nolint:gosec // as readable as the code
			return err
		}
	}
	return nil
}

// files returns the content of the files in the folder api by their names.
func files(root string) (map[string]string, error) {
	entries, err := os.ReadDir(filepath.Join(root, "api"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, os.Mkdir(filepath.Join(root, "api"), 0o755) //nolint:gosec // as readable as the code
	}
	if err != nil {
		return nil, err
	}
	have := make(map[string]string, len(entries))
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(root, "api", e.Name())) // #nosec G304 -- of this repository
		if err != nil {
			return nil, err
		}
		have[e.Name()] = string(b)
	}
	return have, nil
}

// fileName returns the name of the file for the package in this folder.
func fileName(dir string) string {
	if dir == "." {
		return "eventstore.txt"
	}
	return strings.ReplaceAll(dir, "/", "-") + ".txt"
}
