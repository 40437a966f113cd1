//go:build !unix

package store

import (
	"io/fs"
	"os"
)

// copyOwner does nothing. On these systems, a new file gets its permissions from its directory.
func copyOwner(*os.File, fs.FileInfo) {}
