// Command apidump writes the exported names of each public package to a file in the folder api. The diff of a change
// then shows what users gain and lose:
//
//	go run ./tests/repo/apidump
//
// It covers the nested modules too. With a folder as its argument, it does the same for another checkout.
//
// A test in each module fails if a file is out of date, see internal/testkit/apicheck.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"

	"github.com/goeventstore/eventstore/internal/testkit/apicheck"
)

func main() {
	root := "."
	if len(os.Args) > 1 {
		root = os.Args[1]
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := write(ctx, root)
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "apidump:", err)
		os.Exit(1)
	}
}

// write replaces the texts in the folder api.
func write(ctx context.Context, root string) error {
	texts, err := apicheck.Texts(ctx, root)
	if err != nil {
		return err
	}
	folder, err := os.OpenRoot(filepath.Join(root, "api"))
	if err != nil {
		return err
	}
	defer func() { _ = folder.Close() }()
	old, err := fs.Glob(folder.FS(), "*.txt")
	if err != nil {
		return err
	}
	for _, name := range old {
		if _, ok := texts[name]; !ok {
			err = errors.Join(err, folder.Remove(name))
		}
	}
	for name, text := range texts {
		err = errors.Join(err, folder.WriteFile(name, []byte(text), 0o644))
	}
	return err
}
