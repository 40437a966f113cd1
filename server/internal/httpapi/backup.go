package httpapi

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"time"
)

// backupRoute returns the route of the backup. Real servers do not have it.
func backupRoute() route {
	return route{method: http.MethodGet, path: "/admin/backup", serve: (*call).backup, allow: operators}
}

// backup replies with a copy of the file of the log.
func (c *call) backup() response {
	switch {
	case !c.user.IsOperator():
		return response{status: http.StatusUnauthorized}
	case !c.host.OnDisk():
		return response{status: http.StatusNotFound, media: mediaPlain, body: []byte("the database is in memory: backups require a server with a database directory\n")}
	}
	return response{stream: c.sendBackup}
}

func (c *call) sendBackup(w http.ResponseWriter) {
	err := c.host.Backup(c.Context(), func(size int64) io.Writer {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition", `attachment; filename="eventstore.db"`)
		w.Header().Set("Content-Length", strconv.FormatInt(size, 10)) // a client notices a copy that is not complete
		return &patientWriter{w, http.NewResponseController(w)}
	})
	if err != nil {
		c.log.LogAttrs(c.Context(), slog.LevelWarn, "backup incomplete", slog.Any("err", err))
		panic(http.ErrAbortHandler) // closes the connection
	}
}

// patientWriter gives the client time for each write, and not for the whole body.
type patientWriter struct {
	to       io.Writer
	deadline *http.ResponseController
}

// Write implements io.Writer.
func (w *patientWriter) Write(b []byte) (int, error) {
	_ = w.deadline.SetWriteDeadline(time.Now().Add(answerDeadline)) // if the connection is lost, Write says so
	return w.to.Write(b)
}

// BackupHost is the part of Host that has the file of the log.
type BackupHost interface {
	// OnDisk reports whether the log is in a file.
	OnDisk() bool
	// Backup writes a copy of the file. to gets its size and returns where to write it.
	Backup(ctx context.Context, to func(size int64) io.Writer) error
}
