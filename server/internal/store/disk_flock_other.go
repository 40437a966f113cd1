//go:build !unix || aix || solaris

package store

import "os"

// unlockFile does nothing. On these systems, closing the file releases the lock that bbolt has taken.
func unlockFile(*os.File) error { return nil }
