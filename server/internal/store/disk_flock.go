//go:build unix && !aix && !solaris

package store

import (
	"os"
	"syscall"
)

// unlockFile releases bbolt's flock on f. Closing the file is not enough, because the lock stays as long as the file is
// memory-mapped.
func unlockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
