package store

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
)

// ErrDamaged says that the file does not have the content that was written.
var ErrDamaged = errors.New("the file is damaged")

// damageError says which file is damaged, and what to do.
type damageError struct {
	path string
	err  error
}

// Error implements error.
func (e *damageError) Error() string {
	return fmt.Sprintf("%s: %v; restore a backup, or recover the readable events with: eventstore salvage --db %q --to NEW_DIR",
		e.path, e.err, filepath.Dir(e.path))
}

// Unwrap returns the damage.
func (e *damageError) Unwrap() error { return e.err }

// withAdvice adds the path and the advice to an error about damage. Other errors stay as they are.
func withAdvice(path string, err error) error {
	if !errors.Is(err, ErrDamaged) || errors.As(err, new(*damageError)) {
		return err
	}
	return &damageError{path, err}
}

// catchPanics calls do and converts panics and memory faults to errors. They occur if the file is damaged.
func catchPanics(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, r)
		}
	}()
	return do()
}
