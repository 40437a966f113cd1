//go:build unix && !aix && !solaris

package store

import (
	"os"
	"syscall"
)

// unlockFile releases the lock that bbolt has taken with flock. Closing the file does not release it while the file is
// mapped.
func unlockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
