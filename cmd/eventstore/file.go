package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// createFile makes a new file that only its owner can read. The file gets its name when it is complete and on disk.
func createFile(path string, write func(*os.File) error) error {
	part, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".incomplete-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(part.Name()) }()
	if err = write(part); err == nil {
		err = part.Sync()
	}
	if err = errors.Join(err, part.Close()); err != nil {
		return err
	}
	switch err := os.Link(part.Name(), path); {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("%s exists: choose another name", path)
	case err != nil: // the file system has no hard links
		return os.Rename(part.Name(), path)
	}
	return nil
}
