package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// These are the names of the bbolt buckets, and the keys in the "state" bucket.
var (
	bucketState   = []byte("state")
	bucketLog     = []byte("log")
	bucketStreams = []byte("streams")
	bucketNames   = []byte("names")
	allBuckets    = [][]byte{bucketState, bucketLog, bucketStreams, bucketNames}

	keyFormat    = []byte("format")
	keyTip       = []byte("tip")
	keyScavenged = []byte("scavenged")
)

const (
	// DiskFile is the name of the database file.
	DiskFile = "eventstore.db"
	// diskFormat is stored in each database file to identify its format. Raise the number when the format changes.
	diskFormat = "goeventstore log 1"
	// lockTimeout is how long OpenDisk waits for another process to close the file.
	lockTimeout = time.Second
)

// SavedPrefix starts the name of the copy that a server saves when its database file is removed. A timestamp follows.
const SavedPrefix = DiskFile + ".saved-"

// OpenDisk opens the store in a directory. Only one process can have it open.
//
// If the directory has no store, OpenDisk creates an empty one whose first record will be at position start. It fails
// instead if the directory contains a saved copy, whose events would otherwise appear to be lost.
func OpenDisk(dir string, start int64) (*Disk, error) {
	path := filepath.Join(dir, DiskFile)
	info, err := os.Stat(path)
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		if err = checkSaved(dir); err != nil {
			return nil, err
		}
		if err = createDisk(dir, path, start); err != nil {
			return nil, fmt.Errorf("create a database in %s: %w", dir, err)
		}
		info, err = os.Stat(path)
	}
	if err != nil {
		return nil, err
	}

	if info.Size() == 0 { // bbolt would silently initialize an empty file as a new database
		return nil, fmt.Errorf("%s: %w: it is empty; restore a backup, or remove the file to start with an empty database", path, ErrDamaged)
	}
	err = checkBeforeOpen(path)
	if err != nil {
		return nil, err
	}

	db, file, err := openBolt(path, info.Size())
	if err != nil {
		return nil, err
	}
	if replaced(path, file.info) {
		return nil, errors.Join(errInUse(dir), db.Close())
	}

	d := &Disk{
		path:        file.path,
		db:          db,
		file:        file,
		isNew:       isNew,
		commit:      (*bbolt.Tx).Commit,
		rename:      os.Rename,
		renamesOpen: runtime.GOOS != "windows",
		streams:     make(map[headName]*stagedStream),
	}
	if size, err := file.freeListSize(db); err == nil {
		d.free.opened(size)
	}
	if err := d.load(); err != nil {
		_ = db.Close()
		return nil, withPath(path, err)
	}

	// Remove the temporary file of a compaction that was killed. If this fails, the next Compact reports the error.
	if _, next, err := d.compactPaths(); err == nil {
		_ = os.Remove(next)
	}
	return d, nil
}

// replaced reports whether path now names a different file than the one that was opened. This happens if a running
// server compacts its database while we wait for the file lock. We then get the lock of the obsolete file, although the
// database is still in use.
func replaced(path string, opened fs.FileInfo) bool {
	now, err := os.Stat(path)
	return err == nil && !os.SameFile(now, opened)
}

// checkSaved keeps a server from starting with an empty database while a rescue copy of its events is in dir. A running
// server saves such a copy if its database file is deleted. The error names the newest copy.
func checkSaved(dir string) error {
	files, err := os.ReadDir(dir) // sorted by name
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, f := range slices.Backward(files) {
		if strings.HasPrefix(f.Name(), SavedPrefix) {
			return fmt.Errorf("%s is missing, but %s holds the events that the server saved when it was removed: "+
				"to keep using them, rename the saved file to %s; to start with an empty database, move it to another directory",
				filepath.Join(dir, DiskFile), filepath.Join(dir, f.Name()), DiskFile)
		}
	}
	return nil
}

// createDisk creates an empty database at path, unless one exists. It builds the file under a temporary name, so a
// crash cannot leave a half-built database at path. An incomplete file there can therefore be reported as damaged.
func createDisk(dir, path string, start int64) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}

	f, err := os.CreateTemp(dir, DiskFile+".new-*")
	if err != nil {
		return err
	}
	tempPath := f.Name()
	defer func() { _ = os.Remove(tempPath) }()
	if err := f.Close(); err != nil {
		return err
	}

	db, _, err := openBolt(tempPath, 0)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range allBuckets {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		if err := tx.Bucket(bucketState).Put(keyFormat, []byte(diskFormat)); err != nil {
			return err
		}
		if err := putScavenged(tx, -1); err != nil {
			return err
		}
		return putTip(tx, Tip{Commit: -1, End: start})
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}

	// Prefer a hard link, because a rename would overwrite a database that another process has just created.
	switch err := os.Link(tempPath, path); {
	case errors.Is(err, fs.ErrExist):
		return nil // another process created the database first
	case err != nil: // Link failed, probably because the file system has no hard links, so rename instead
		if err := os.Rename(tempPath, path); err != nil {
			return err
		}
	}
	return syncDir(dir)
}

// syncDir flushes a directory to disk, so that a new or renamed file in it survives a power failure.
func syncDir(dir string) error {
	f, err := os.Open(dir) // #nosec G304 -- the caller chooses the directory
	if err != nil {
		return err
	}

	// Report only I/O errors and a full disk. Other errors mean that the system cannot sync directories.
	if err := f.Sync(); errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) {
		return errors.Join(err, f.Close())
	}
	return f.Close()
}

// openBolt opens and locks a bbolt file for writing. size is the file's current size.
func openBolt(path string, size int64) (*guardedDB, *diskFile, error) {
	options := bbolt.Options{
		FreelistType:    bbolt.FreelistMapType,
		NoStatistics:    true,
		InitialMmapSize: mapSize(size),
		// Keep bbolt's Open from writing a free list. Nothing may be written until we have made sure that the previous
		// process's last commit is on disk (see syncMeta).
		NoFreelistSync: true,
	}
	db, file, err := lockAndMap(path, options)
	if errors.Is(err, syscall.ENOMEM) { // the address space is limited, so retry with bbolt's default mapping
		options.InitialMmapSize = 0
		db, file, err = lockAndMap(path, options)
	}
	if err != nil {
		return nil, nil, err
	}

	db.NoFreelistSync = false
	db.AllocSize = growth(size)
	opened, err := newDiskFile(file)
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return &guardedDB{DB: db, file: file, pageSize: int64(db.Info().PageSize), broken: make(chan struct{})}, opened, nil
}

// lockAndMap opens a bbolt database and returns it along with its underlying file. It translates bbolt's errors and
// panics into errors that a user can act on.
func lockAndMap(path string, options bbolt.Options) (db *bbolt.DB, file *os.File, err error) {
	options.Timeout = lockTimeout
	options.OpenFile = func(name string, flag int, mode fs.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode) // #nosec G304 -- the caller chooses the directory
		return file, err
	}

	err = catchPanics(func() (err error) {
		db, err = bbolt.Open(path, 0o600, &options)
		return err
	})
	switch {
	case err == nil:
		return db, file, nil
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, nil, errInUse(filepath.Dir(path))
	case errors.Is(err, ErrDamaged):
		// bbolt panicked on a damaged file and left it open and locked, so release the file here.
		if file != nil {
			_ = unlockFile(file)
			_ = file.Close()
		}
		return nil, nil, withAdvice(path, err)
	case errors.As(err, new(*fs.PathError)), errors.As(err, new(syscall.Errno)):
		return nil, nil, fmt.Errorf("open %s: %w", path, err)
	default:
		return nil, nil, withAdvice(path, fmt.Errorf("%w, or it is not a database of the embedded server: %w", ErrDamaged, err))
	}
}

// withPath adds the file's path to an error from opening it. If the file is damaged, it also adds recovery advice.
func withPath(path string, err error) error {
	if errors.Is(err, ErrDamaged) {
		return withAdvice(path, err)
	}
	return fmt.Errorf("%s: %w", path, err)
}

func errInUse(dir string) error {
	return fmt.Errorf("the directory %s is already in use by this or another process", dir)
}

// diskState is the decoded content of the "state" bucket.
type diskState struct {
	tip       Tip
	scavenged int64
	ahead     ahead
}

// readDiskState decodes the "state" bucket. It fails if the file's format is unknown or the end of the log is damaged.
func readDiskState(tx *bbolt.Tx) (s diskState, err error) {
	err = checkFormat(tx)
	if err != nil {
		return s, err
	}

	state := tx.Bucket(bucketState)
	at, scavenged := state.Get(keyTip), state.Get(keyScavenged)
	if len(at) != positionSize || len(scavenged) != 8 {
		return s, fmt.Errorf("%w: the end of the log is missing", ErrDamaged)
	}
	p := parsePosition(at)
	s.tip = Tip{Commit: p.Commit, End: p.Prepare}
	s.scavenged = int64(binary.BigEndian.Uint64(scavenged))

	s.ahead, err = readAheadState(state)
	if err != nil {
		return s, err
	}
	return s, checkEnd(tx, s.tip, s.ahead.from)
}

// load initializes d from the state in its file, and removes the events of an append that was never finished.
func (d *Disk) load() error {
	var state diskState
	err := d.read(func(tx *bbolt.Tx) (err error) {
		state, err = readDiskState(tx)
		return err
	})
	if err != nil {
		return err
	}

	d.tip.Store(&state.tip)
	d.scavenged.Store(state.scavenged)
	d.ahead = state.ahead

	if err := d.removeAhead(); err != nil {
		return err
	}
	return d.Rollback() // nothing to undo; this just makes the next write start at the end of the log
}

func putTip(tx *bbolt.Tx, tip Tip) error {
	return tx.Bucket(bucketState).Put(keyTip, positionKey(Position{tip.Commit, tip.End}))
}

func putScavenged(tx *bbolt.Tx, to int64) error {
	return tx.Bucket(bucketState).Put(keyScavenged, binary.BigEndian.AppendUint64(nil, uint64(to)))
}
