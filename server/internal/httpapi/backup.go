package httpapi

import (
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"time"
)

// backupRoute returns the route that downloads a backup. It is our own extension to EventStoreDB's API.
func backupRoute() route {
	return route{method: http.MethodGet, path: "/admin/backup", serve: (*call).backup, allow: operators}
}

// backup replies with a copy of the database file.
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
		w.Header().Set("Content-Length", strconv.FormatInt(size, 10)) // lets the client detect truncation
		return &deadlineWriter{w, http.NewResponseController(w)}
	})
	if err != nil {
		c.log.LogAttrs(c.Context(), slog.LevelWarn, "backup incomplete", slog.Any("err", err))
		panic(http.ErrAbortHandler) // closes the connection
	}
}

// deadlineWriter extends the connection's write deadline before each write. Otherwise, a large download would time out
// even while it is making progress.
type deadlineWriter struct {
	to       io.Writer
	deadline *http.ResponseController
}

// Write implements io.Writer.
func (w *deadlineWriter) Write(b []byte) (int, error) {
	// The error can be ignored: if the connection is lost, the write fails too.
	_ = w.deadline.SetWriteDeadline(time.Now().Add(writeTimeout))
	return w.to.Write(b)
}
