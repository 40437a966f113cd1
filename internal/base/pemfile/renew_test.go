package pemfile_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
)

// followed has the name in the certificate of two files.
type followed struct {
	*pemfile.Renewable[string]
	loads int
	log   bytes.Buffer
}

func follow(t *testing.T, cert, key string) *followed {
	t.Helper()
	f := new(followed)
	var err error
	f.Renewable, err = pemfile.NewRenewable(func(read pemfile.ReadFunc) (string, error) {
		f.loads++
		pair, err := pemfile.KeyPair(read, pemfile.File{Path: cert}, pemfile.File{Path: key})
		if err != nil {
			return "", err
		}
		return pair.Leaf.Subject.CommonName, nil
	})
	require.NoError(t, err)
	return f
}

// require checks the name for several handshakes at a time.
func (f *followed) require(t *testing.T, want string) {
	t.Helper()
	log, got := slog.New(slog.NewTextHandler(&f.log, nil)), make([]string, 4)
	var all sync.WaitGroup
	for i := range got {
		all.Go(func() { got[i] = f.Current(log) })
	}
	all.Wait()
	require.Equal(t, slices.Repeat([]string{want}, len(got)), got)
}

func writePair(t *testing.T, dir, name string) (cert, key string) {
	t.Helper()
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	certText, keyText := certs.New(t, name)
	require.NoError(t, os.WriteFile(cert, certText, 0o600))
	require.NoError(t, os.WriteFile(key, keyText, 0o600))
	return cert, key
}

func TestARenewalWithTheOldModificationTime(t *testing.T) {
	dir := t.TempDir()
	cert, key := writePair(t, dir, "old")
	info, err := os.Stat(cert)
	require.NoError(t, err)
	require.NoError(t, os.Chtimes(key, info.ModTime(), info.ModTime()))
	f := follow(t, cert, key)
	f.require(t, "old")

	writePair(t, dir, "new")
	require.NoError(t, os.Chtimes(cert, info.ModTime(), info.ModTime()))
	require.NoError(t, os.Chtimes(key, info.ModTime(), info.ModTime()))
	f.require(t, "new")
	require.Equal(t, 2, f.loads, "files that have not changed are not parsed again")
	require.Empty(t, f.log.String())
}

// Kubernetes links each file to the directory ..data, which is a link that it replaces.
func TestARenewalThroughALink(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("symbolic links need a privilege on Windows")
	}
	dir := t.TempDir()
	publish := func(name string) {
		version := t.TempDir()
		writePair(t, version, name)
		require.NoError(t, os.Symlink(version, filepath.Join(dir, "..next")))
		require.NoError(t, os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")))
	}
	publish("old")
	for _, name := range []string{"cert.pem", "key.pem"} {
		require.NoError(t, os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name)))
	}
	f := follow(t, filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
	publish("new")
	f.require(t, "new")
}

func TestAHalfFinishedRenewalKeepsThePreviousCertificate(t *testing.T) {
	other, _ := certs.New(t, "other")
	for name, damage := range map[string]func(cert string, text []byte) error{
		"the old key": func(cert string, _ []byte) error { return os.WriteFile(cert, other, 0o600) },
		"missing":     func(cert string, _ []byte) error { return os.Remove(cert) },
		"empty":       func(cert string, _ []byte) error { return os.Truncate(cert, 0) },
		"too large":   func(cert string, _ []byte) error { return os.Truncate(cert, 1<<20+1) },
		"half a chain": func(cert string, text []byte) error {
			return os.WriteFile(cert, append(text, other[:100]...), 0o600)
		},
		"half a chain in UTF-16": func(cert string, text []byte) error {
			return os.WriteFile(cert, certs.UTF16(append(text, other[:100]...)), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			cert, key := writePair(t, dir, "0")
			f := follow(t, cert, key)
			for round := range 2 { // the next renewal has its own warning
				text, err := os.ReadFile(cert)
				require.NoError(t, err)
				require.NoError(t, damage(cert, text))
				f.require(t, fmt.Sprint(round))
				writePair(t, dir, fmt.Sprint(round+1))
				f.require(t, fmt.Sprint(round+1))
				require.Equal(t, round+1, strings.Count(f.log.String(), "level=WARN"), f.log.String())
			}
			require.Contains(t, f.log.String(), "cert.pem")
			require.Equal(t, 5, f.loads)
		})
	}
}

// A shell passes the output of a command as a pipe, as in --tls-key <(decrypt key).
func TestAPipeIsReadOnce(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no /dev/fd")
	}
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	_, err = w.Write(slices.Concat(certs.New(t, "piped")))
	require.NoError(t, err)
	require.NoError(t, w.Close())
	path := fmt.Sprintf("/dev/fd/%d", r.Fd())
	f := follow(t, path, path)
	f.require(t, "piped")
	require.Empty(t, f.log.String())
}
