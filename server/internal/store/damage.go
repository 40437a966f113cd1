package store

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
)

// ErrDamaged means that the file no longer has the content that was written to it.
var ErrDamaged = errors.New("the file is damaged")

// damageError adds the path of a damaged file to an error, and tells the user how to recover.
type damageError struct {
	path string
	err  error
}

// Error implements error.
func (e *damageError) Error() string {
	return fmt.Sprintf("%s: %v; restore a backup, or recover the readable events with: eventstore salvage --db %q --to NEW_DIR",
		e.path, e.err, filepath.Dir(e.path))
}

// Unwrap returns the error that describes the damage.
func (e *damageError) Unwrap() error { return e.err }

// withAdvice adds the file's path and recovery instructions to an ErrDamaged error that lacks them. It returns any
// other error unchanged.
func withAdvice(path string, err error) error {
	if !errors.Is(err, ErrDamaged) || errors.As(err, new(*damageError)) {
		return err
	}
	return &damageError{path, err}
}

// catchPanics calls do, and returns ErrDamaged if do panics or causes a memory fault. Reading a damaged file through
// bbolt can cause either.
func catchPanics(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, r)
		}
	}()
	return do()
}
