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

	"github.com/goeventstore/eventstore/server/internal/store"
)

// ErrLogRemoved reports that the database file was removed, replaced or truncated while the server had it open.
var ErrLogRemoved = store.ErrRemoved

// reportNew says that a new log was made. A wrong directory or a disk that is not mounted looks like an empty server.
func reportNew(to *slog.Logger, log store.Store) {
	if d, ok := log.(*store.Disk); ok && d.IsNew() {
		to.LogAttrs(context.Background(), slog.LevelWarn, "no database found, created a new one", slog.String("path", d.Path()))
	}
}

// diskCheck is how often a server checks that the file of its log still exists. Each commit checks it too.
const diskCheck = time.Second

// watchDisk ends the server when the file of the log is removed, replaced or shortened.
func (s *Server) watchDisk() {
	ticker := time.NewTicker(diskCheck)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.stop:
			return
		}
		if s.disk.Missing() != nil {
			go func() { _ = s.Close() }() // it logs the error, and returns it to other callers
			return
		}
	}
}

// saveRemoved returns nil if the file of the log exists. If the file was removed or replaced, only this process still
// has its events. Then saveRemoved stores a copy next to it, and returns an error that says so. It stores
// no copy of a file that was shortened, because the missing events are not in this process either.
func (s *Server) saveRemoved() error {
	if s.disk == nil {
		return nil
	}
	err := s.disk.Missing()
	if err == nil {
		return nil
	}
	if errors.Is(err, store.ErrDamaged) { // it was shortened, and the error says what to do
		s.log.LogAttrs(context.Background(), slog.LevelError, "shutting down because the database file was truncated", slog.Any("err", err))
		return err
	}
	if path, failed := s.saveCopy(); failed != nil {
		err = fmt.Errorf("%w; its events are lost unless you have a backup: %w", err, failed)
	} else {
		err = fmt.Errorf("%w; its events were saved to %s: to keep using them, rename that file to %s", err, path, store.DiskFile)
	}
	s.log.LogAttrs(context.Background(), slog.LevelError, "shutting down because the database file was removed", slog.Any("err", err))
	return err
}

// saveCopy stores a copy of the log in its directory.
func (s *Server) saveCopy() (path string, err error) {
	f, err := os.CreateTemp(filepath.Dir(s.disk.Path()), store.DiskFile+".incomplete-*")
	if err != nil {
		return "", err
	}
	err = s.disk.Backup(func(int64) io.Writer { return f })
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	path = filepath.Join(filepath.Dir(s.disk.Path()), store.SavedPrefix) + time.Now().UTC().Format("20060102-150405")
	return path, os.Rename(f.Name(), path)
}
