//go:build unix

package store

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives a file the group and the owner of another one, as far as the process may.
func copyOwner(to *os.File, from fs.FileInfo) {
	if s, ok := from.Sys().(*syscall.Stat_t); ok {
		_ = to.Chown(-1, int(s.Gid))
		_ = to.Chown(int(s.Uid), -1)
	}
}
