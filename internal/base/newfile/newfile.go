// Package newfile writes a file that must not exist yet, such as a backup.
package newfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Write calls fill with a temporary file in the directory of name, and gives the file that name once it is complete and
// synced. Only its owner can read it. After an error no file is left behind.
func Write(name string, fill func(*os.File) error) error {
	exists := fmt.Errorf("%s already exists: choose another name", name)
	if _, err := os.Lstat(name); err == nil {
		return exists
	}

	part, err := os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".incomplete-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(part.Name()) }()

	if err = fill(part); err == nil {
		err = part.Sync()
	}
	if err := errors.Join(err, part.Close()); err != nil {
		return err
	}

	switch err := os.Link(part.Name(), name); {
	case errors.Is(err, fs.ErrExist):
		return exists
	case err != nil: // the file system probably does not support hard links, so fall back to a rename
		return os.Rename(part.Name(), name)
	}
	return nil
}
