package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// defaultFile is the file that stores the name of the default context, next to the context files. It has no .json
// extension, so older releases ignore it.
const defaultFile = "default"

// defaultContext returns the name of the default context, or "" if none is set. It does not check that the context
// exists.
func defaultContext() (string, error) {
	dir, err := contextDir()
	path := filepath.Join(dir, defaultFile)
	if err == nil {
		_, err = os.Lstat(path)
	}
	if err != nil {
		return "", nil //nolint:nilerr // a user without a usable home directory, as in a container, has no default
	}

	b, err := os.ReadFile(path) //nolint:gosec // the name is a constant
	name := strings.TrimSpace(string(b))
	if err == nil && !contextName.MatchString(name) {
		return "", fmt.Errorf("%s does not name a context: run eventstore context use NAME, or eventstore context use --none", path)
	}
	return name, err
}

// setDefaultContext makes name the default context. An empty name clears the default.
func setDefaultContext(name string) error {
	dir, err := contextDir()
	if err != nil {
		return err
	}
	path := filepath.Join(dir, defaultFile)

	if name == "" {
		if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	// Write a temporary file and rename it, so that a concurrent command never reads an empty file.
	next, err := os.CreateTemp(dir, defaultFile+".incomplete-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(next.Name()) }()

	_, err = fmt.Fprintln(next, name)
	if err := errors.Join(err, next.Sync(), next.Close()); err != nil {
		return err
	}
	return os.Rename(next.Name(), path)
}

type useContext struct {
	Name string `arg:"" optional:"" help:"Name of the context."`
	None bool   `help:"Clear the default context."`
}

// Validate is called by kong.
func (u *useContext) Validate() error {
	if u.None == (u.Name != "") {
		return errors.New("pass either a context name or --none")
	}
	return nil
}

// Run sets the default context.
func (u *useContext) Run(std stdio) error {
	if !u.None {
		if names, err := contextNames(); !slices.Contains(names, u.Name) {
			return cmp.Or(err, errNoContext)
		}
	}

	if err := setDefaultContext(u.Name); err != nil {
		return err
	}

	if u.None {
		std.done("There is no default context now")
		return nil
	}

	std.done("The default context is now %q", u.Name)
	if set := os.Getenv(urlVariable); set != "" && set != u.Name {
		_, _ = fmt.Fprintf(std.err, "Warning: %s is set, and takes precedence over the default context.\n", urlVariable)
	}
	return nil
}
