package pemfile

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
)

// maxFileSize is how many bytes a file with certificates or with a key may have.
const maxFileSize = 1 << 20

// ReadFunc returns the content of a file. The caller must not change it.
type ReadFunc func(path string) ([]byte, error)

// ReadFile is the ReadFunc for files that are needed only once.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path) // #nosec G304 -- the user names it
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // it was only read

	b, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err == nil && len(b) > maxFileSize {
		err = fmt.Errorf("%s is larger than %d bytes: give a PEM file with only the certificates or the key that you need",
			path, maxFileSize)
	}
	if info, statErr := f.Stat(); err != nil && statErr == nil && info.IsDir() {
		err = fmt.Errorf("%w: give the path of a file, not of a directory", err)
	}
	return b, err
}

// Renewable is a value that is loaded from certificate or key files and reloaded when they are replaced. It compares
// their contents, because a renewal may preserve the size and modification time, or change only a symbolic link. It is
// safe for concurrent use.
type Renewable[T any] struct {
	load func(ReadFunc) (T, error)

	mu     sync.Mutex
	value  T               // the result of the last successful load
	seen   map[string]file // the files as they were last read, by path
	warned string          // the text of the last load error, so that it is logged only once; "" after a success
}

// file is the result of reading a file.
type file struct {
	data    []byte
	err     error
	regular bool
}

// NewRenewable calls load for the first value. load must always read the same files, with the function that it gets.
// Its errors must name the file.
func NewRenewable[T any](load func(ReadFunc) (T, error)) (*Renewable[T], error) {
	r := &Renewable[T]{load: load, seen: make(map[string]file)}
	var err error
	r.value, err = load(func(path string) ([]byte, error) {
		f, found := r.seen[path]
		if !found {
			f.data, f.err = ReadFile(path)
			info, err := os.Stat(path)
			f.regular = err == nil && info.Mode().IsRegular()
			r.seen[path] = f
		}
		return f.data, f.err
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Current returns the value for the files as they are now. It reads each file, and calls load only after a change. If
// that fails, as in the middle of a renewal, Current returns the previous value, and logs one warning for each cause.
// log may be nil.
func (r *Renewable[T]) Current(log *slog.Logger) T {
	value, err := r.renew()
	if err != nil && log != nil {
		log.Warn("cannot reload the TLS files; using the previous ones until the renewal is complete", slog.Any("err", err))
	}
	return value
}

// renew reloads the value if a file has changed, and returns the latest good value. If loading fails repeatedly with
// the same error message, renew returns the error only the first time.
func (r *Renewable[T]) renew() (T, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	changed := false
	for path, old := range r.seen {
		if !old.regular { // a pipe yields its content only once, and opening it again can block forever
			continue
		}
		f := file{regular: true}
		f.data, f.err = readRegular(path)
		if !bytes.Equal(f.data, old.data) || (f.err == nil) != (old.err == nil) {
			r.seen[path] = f
			changed = true
		}
	}
	if !changed {
		return r.value, nil
	}

	value, err := r.load(func(path string) ([]byte, error) {
		f := r.seen[path]
		// The pem package silently skips an unterminated block, so a half-written chain would lose its last
		// certificate.
		if f.err == nil && isUnfinished(f.data) {
			return nil, fmt.Errorf("%s is incomplete: finish writing it", path)
		}
		return f.data, f.err
	})

	switch {
	case err == nil:
		r.value = value
		r.warned = ""
	case err.Error() != r.warned:
		r.warned = err.Error()
		return r.value, err
	}
	return r.value, nil
}

// readRegular reads a file only if it is a regular file, because opening a pipe can block forever.
func readRegular(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file: replace it with one", path)
	}
	return ReadFile(path)
}
