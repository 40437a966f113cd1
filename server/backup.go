package server

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// ErrInMemory is returned by [Server.Backup] if the server keeps its events in memory and so has no file to back up.
var ErrInMemory = errors.New("the database is in memory: backups require Config.DB")

// Backup writes a copy of the database to w while the server keeps running. The copy contains every event that was
// committed when Backup was called. If Backup returns an error, the copy is incomplete.
//
// To restore a backup, save it as eventstore.db in an empty directory and start a server with that directory as
// Config.DB.
//
// The server cannot reuse free space in its file while a backup is being read, so the file may grow. On Windows and on
// 32-bit systems, a write that needs to grow the file waits for the backup. On Windows, a scavenge fails during a
// backup.
//
// A backup that starts after a successful scavenge contains no trace of the removed events. A backup that started
// earlier may contain them, because it keeps reading the old file, which occupies disk space until the backup ends. The
// file eventstore.db.scavenging, which a scavenge writes, cannot be used as a backup.
func (s *Server) Backup(ctx context.Context, w io.Writer) error {
	return s.backup(ctx, func(int64) io.Writer { return w })
}

// backup writes a copy of the database to the writer that the callback returns. The callback receives the size of the
// copy before any data is written.
func (s *Server) backup(ctx context.Context, to func(size int64) io.Writer) error {
	if s.disk == nil {
		return ErrInMemory
	}

	out := &backupWriter{stop: s.stop, ctx: ctx}
	if err := out.stopReason(); err != nil {
		return err
	}

	err := s.disk.Backup(func(size int64) io.Writer {
		out.to = to(size)
		return out
	})
	if out.lastErr != nil {
		err = out.lastErr // bbolt does not wrap the writer's error, so errors.Is would not find it
	}
	if err != nil {
		return fmt.Errorf("back up %s: %w", s.disk.Path(), err)
	}
	return nil
}

// backupWriter makes a backup interruptible: its writes fail once the context is done or the server is closed.
type backupWriter struct {
	ctx     context.Context //nolint:containedctx // an io.Writer gets no context
	stop    <-chan struct{}
	to      io.Writer
	lastErr error // the error that the last Write returned
}

// Write implements io.Writer.
func (w *backupWriter) Write(b []byte) (n int, err error) {
	if err = w.stopReason(); err != nil {
		w.lastErr = err
		return 0, err
	}

	n, err = w.to.Write(b)
	w.lastErr = err
	return n, err
}

// stopReason returns why the backup must stop, or nil if it can continue.
func (w *backupWriter) stopReason() error {
	select {
	case <-w.ctx.Done():
		return context.Cause(w.ctx)
	case <-w.stop:
		return core.ErrClosed
	default:
		return nil
	}
}
