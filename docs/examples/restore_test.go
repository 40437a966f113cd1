package examples_test

import (
	"context"
	"os"

	"github.com/goeventstore/eventstore/server"
)

// The code of how-to/restore.md.

func _(ctx context.Context, srv *server.Server, file *os.File) error {
	if err := srv.Backup(ctx, file); err != nil {
		return err // the backup is incomplete
	}
	return file.Sync()
}
