//go:build unix

package store

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner copies a file's group and owner to another file. It ignores errors, because the process may lack the
// permission to do this.
func copyOwner(to *os.File, from fs.FileInfo) {
	if s, ok := from.Sys().(*syscall.Stat_t); ok {
		_ = to.Chown(-1, int(s.Gid))
		_ = to.Chown(int(s.Uid), -1)
	}
}
