// Package build identifies the program that is running.
package build

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"sync"
)

// IDLength is the number of hexadecimal digits in the ID of an executable that can be read.
const IDLength = 16

// ID returns a text that is the same in all processes of one executable, and differs between executables. The first
// call reads the whole file. If that fails, the result is random, so that no other process has it.
//
// The revision in debug.BuildInfo would not do: most container builds lack it, and it ignores uncommitted changes.
var ID = sync.OnceValue(func() string {
	file, err := open()
	if err != nil {
		return rand.Text()
	}
	defer func() { _ = file.Close() }()

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return rand.Text()
	}
	return hex.EncodeToString(sum.Sum(nil)[:IDLength/2])
})

func open() (*os.File, error) {
	// On Linux, this is the running file even if a deployment has since put another one at its path.
	if file, err := os.Open("/proc/self/exe"); err == nil {
		return file, nil
	}
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return os.Open(path) // #nosec G304 -- the program itself
}
