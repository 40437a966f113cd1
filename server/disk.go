package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// ErrLogRemoved reports that the database file was removed, replaced or truncated while the server had it open.
var ErrLogRemoved = store.ErrRemoved

// openStore opens the database, and logs a warning if its file has just been created. Otherwise, a wrong directory or
// an unmounted disk would look like a server without events.
func openStore(cfg *Config) (store.Store, error) {
	log, err := core.OpenStore(cfg.DB)
	if err != nil {
		return nil, fmt.Errorf("open database: %w", err)
	}

	if d, ok := log.(*store.Disk); ok && d.IsNew() {
		cfg.Logger.LogAttrs(context.Background(), slog.LevelWarn, "no database found, created a new one", slog.String("path", d.Path()))
	}
	return log, nil
}

// diskCheckInterval is how often the server checks that its database file still exists. Every commit also checks the
// file.
const diskCheckInterval = time.Second

// watchDisk shuts the server down if its database file is removed, replaced or truncated.
func (s *Server) watchDisk() {
	ticker := time.NewTicker(diskCheckInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
		case <-s.stop:
			return
		}

		if s.disk.Missing() != nil {
			// Close waits for this goroutine, so it must run in another. Close logs the error and also returns it to
			// its other callers.
			go func() { _ = s.Close() }()
			return
		}
	}
}

// saveRemoved checks that the database file is still in place and complete, and returns an error if not. If the file
// was removed or replaced, it also saves a copy in the database directory. This process still has the old file open, so
// this is the last chance to rescue its events.
func (s *Server) saveRemoved() error {
	if s.disk == nil {
		return nil
	}
	err := s.disk.Missing()
	if err == nil {
		return nil
	}

	// Don't try to save a copy of a truncated file, because the events that were cut off can no longer be read. The
	// error already tells the user what to do.
	if errors.Is(err, store.ErrDamaged) {
		s.log.LogAttrs(context.Background(), slog.LevelError, "shutting down because the database file was truncated", slog.Any("err", err))
		return err
	}

	if path, saveErr := s.saveCopy(); saveErr != nil {
		err = fmt.Errorf("%w; its events are lost unless you have a backup: %w", err, saveErr)
	} else {
		err = fmt.Errorf("%w; its events were saved to %s: to keep using them, rename that file to %s", err, path, store.DiskFile)
	}
	s.log.LogAttrs(context.Background(), slog.LevelError, "shutting down because the database file was removed", slog.Any("err", err))
	return err
}

// saveCopy writes a copy of the open database to a new file in the database directory, and returns its path.
func (s *Server) saveCopy() (path string, err error) {
	f, err := os.CreateTemp(filepath.Dir(s.disk.Path()), store.DiskFile+".incomplete-*")
	if err != nil {
		return "", err
	}

	if err = s.disk.Backup(func(int64) io.Writer { return f }); err != nil {
		return "", errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	err = f.Sync()
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}

	// The file gets its final name only once it is complete.
	path = filepath.Join(filepath.Dir(s.disk.Path()), store.SavedPrefix) + time.Now().UTC().Format("20060102-150405")
	return path, os.Rename(f.Name(), path)
}
