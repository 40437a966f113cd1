package samples

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// Pack compresses a database, most of which is empty, and removes it.
func Pack(file string) error {
	b, err := os.ReadFile(file) // #nosec G304 -- of a sample
	if err != nil {
		return err
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err = w.Write(b)
	err = errors.Join(err, w.Close())
	if err != nil {
		return err
	}
	err = os.WriteFile(file+".gz", packed.Bytes(), 0o600)
	if err != nil {
		return err
	}
	return os.Remove(file)
}

// Unpack writes a database that was packed to a folder.
func Unpack(packed, folder string) error {
	b, err := os.ReadFile(packed) // #nosec G304 -- of a sample
	if err != nil {
		return err
	}
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err != nil {
		return err
	}
	b, err = io.ReadAll(r)
	if err != nil {
		return err
	}
	file := filepath.Join(folder, strings.TrimSuffix(filepath.Base(packed), ".gz"))
	return os.WriteFile(file, b, 0o600) // #nosec G703 -- of a sample
}
