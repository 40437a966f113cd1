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

// The buckets, and the keys of the bucket state.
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
	// diskFormat identifies the format of the file. A new format gets another number.
	diskFormat = "goeventstore log 1"
	// lockTime is how long OpenDisk waits for another process to close the file.
	lockTime = time.Second
)

// SavedPrefix begins the name of a copy that a server has saved because its file was removed. A time follows.
const SavedPrefix = DiskFile + ".saved-"

// OpenDisk opens the store in a directory. If there is none, it creates an empty one whose first record will be at
// position start, unless the directory contains a saved copy, whose events would then appear to be lost. Only one
// process can have the store open.
func OpenDisk(folder string, start int64) (*Disk, error) {
	path := filepath.Join(folder, DiskFile)
	info, err := os.Stat(path)
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		if err = checkSaved(folder); err != nil {
			return nil, err
		}
		if err = createDisk(folder, path, start); err != nil {
			return nil, fmt.Errorf("create a database in %s: %w", folder, err)
		}
		info, err = os.Stat(path)
	}
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 { // bbolt would take it for a new file
		return nil, fmt.Errorf("%s: %w: it is empty; restore a backup, or remove the file to start with an empty database", path, ErrDamaged)
	}
	db, file, err := openBolt(path, info.Size())
	if err != nil {
		return nil, err
	}
	if replaced(path, file.info) {
		return nil, errors.Join(errInUse(folder), db.Close())
	}
	d := &Disk{
		path: file.path, db: db, file: file, isNew: isNew, commit: (*bbolt.Tx).Commit, rename: os.Rename,
		renamesOpen: runtime.GOOS != "windows", streams: make(map[headName]*stagedStream),
	}
	if size, err := file.freeListSize(db); err == nil {
		d.free.opened(size)
	}
	if err := d.load(); err != nil {
		_ = db.Close()
		if errors.Is(err, ErrDamaged) {
			return nil, err
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if _, next, err := d.compactPaths(); err == nil {
		_ = os.Remove(next) // left by a server that was killed; if it stays, the next Compact reports it
	}
	return d, nil
}

// replaced reports whether a path leads to another file than the one that was opened. A process that waits for the lock
// of a file gets it when the server has replaced the file with Compact. That server still runs.
func replaced(path string, opened fs.FileInfo) bool {
	now, err := os.Stat(path)
	return err == nil && !os.SameFile(now, opened)
}

// checkSaved returns an error if a directory has saved copies. It names the newest one.
func checkSaved(folder string) error {
	files, err := os.ReadDir(folder) // sorted by name
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, f := range slices.Backward(files) {
		if strings.HasPrefix(f.Name(), SavedPrefix) {
			return fmt.Errorf("%s is missing, but %s holds the events that the server saved when it was removed: "+
				"to keep using them, rename the saved file to %s; to start with an empty database, move it to another directory",
				filepath.Join(folder, DiskFile), filepath.Join(folder, f.Name()), DiskFile)
		}
	}
	return nil
}

// createDisk creates an empty file, unless there is one. The file gets its name when it is complete. So an incomplete
// file with this name is a damaged one.
func createDisk(folder, path string, start int64) error {
	if err := os.MkdirAll(folder, 0o750); err != nil {
		return err
	}
	f, err := os.CreateTemp(folder, DiskFile+".new-*")
	if err != nil {
		return err
	}
	made := f.Name()
	defer func() { _ = os.Remove(made) }()
	if err := f.Close(); err != nil {
		return err
	}
	db, _, err := openBolt(made, 0)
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
	switch err := os.Link(made, path); {
	case errors.Is(err, fs.ErrExist):
		return nil // another process has created it
	case err != nil: // the file system has no hard links
		if err := os.Rename(made, path); err != nil {
			return err
		}
	}
	return syncFolder(folder)
}

// syncFolder writes the names in a directory to disk, if the system supports it.
func syncFolder(folder string) error {
	dir, err := os.Open(folder) // #nosec G304 -- the caller chooses the directory
	if err != nil {
		return err
	}
	if err := dir.Sync(); errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) { // others mean "not supported"
		return errors.Join(err, dir.Close())
	}
	return dir.Close()
}

// openBolt opens a file of bbolt. For a damaged file, bbolt may panic, and would leave the file locked.
func openBolt(path string, size int64) (*guardedDB, *diskFile, error) {
	var file *os.File
	options := &bbolt.Options{
		Timeout: lockTime, FreelistType: bbolt.FreelistMapType, NoStatistics: true, InitialMmapSize: mapSize(size),
		NoFreelistSync: true, // else Open might write before diskFile.confirm is called
		OpenFile: func(name string, flag int, mode fs.FileMode) (opened *os.File, err error) {
			opened, err = os.OpenFile(name, flag, mode) // #nosec G304 -- the caller chooses the directory
			file = opened
			return opened, err
		},
	}
	var db *bbolt.DB
	err := catchPanics(func() (err error) {
		if err := checkBeforeOpen(path, size); err != nil {
			return err
		}
		db, err = bbolt.Open(path, 0o600, options)
		if errors.Is(err, syscall.ENOMEM) { // the address space of the process is limited
			options.InitialMmapSize = 0
			db, err = bbolt.Open(path, 0o600, options)
		}
		return err
	})
	switch {
	case err == nil:
		db.NoFreelistSync, db.AllocSize = false, growth(size)
		opened, err := newDiskFile(file)
		if err != nil {
			return nil, nil, errors.Join(err, db.Close())
		}
		return &guardedDB{DB: db, file: file, pageSize: int64(db.Info().PageSize), broken: make(chan struct{})}, opened, nil
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, nil, errInUse(filepath.Dir(path))
	case errors.Is(err, ErrDamaged):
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

// checkBeforeOpen checks all pages of a file without a list of free pages. bbolt makes the list when it opens the file,
// in a goroutine of its own, where a damaged page would end the process.
func checkBeforeOpen(path string, size int64) error {
	if size == 0 {
		return nil
	}
	f, err := os.Open(path) // #nosec G304 -- the caller chooses the directory
	if err != nil {
		return err
	}
	p := readPages(f, size)
	if err = f.Close(); err != nil || p.root == 0 || p.freeList != noFreeList {
		return err
	}
	p, unlock, err := lockPages(path)
	if err != nil {
		return err
	}
	defer unlock()
	return p.check()
}

func errInUse(folder string) error {
	return fmt.Errorf("the directory %s is already in use by this or another process", folder)
}

// load reads the state and checks that the end of the log exists.
func (d *Disk) load() error {
	var tip Tip
	err := d.read(func(tx *bbolt.Tx) error {
		info, err := os.Stat(d.path)
		if err != nil {
			return err
		}
		if info.Size() < tx.Size() {
			return fmt.Errorf("%w: it has %d bytes and should have %d", ErrDamaged, info.Size(), tx.Size())
		}
		if err := checkFormat(tx); err != nil {
			return err
		}
		state := tx.Bucket(bucketState)
		at, scavenged := state.Get(keyTip), state.Get(keyScavenged)
		if len(at) != positionSize || len(scavenged) != 8 {
			return fmt.Errorf("%w: the end of the log is missing", ErrDamaged)
		}
		p := parsePosition(at)
		tip = Tip{Commit: p.Commit, End: p.Prepare}
		d.scavenged.Store(int64(binary.BigEndian.Uint64(scavenged)))
		if d.ahead, err = aheadIn(state); err != nil {
			return err
		}
		return checkEnd(tx, tip, d.ahead.from)
	})
	d.tip.Store(&tip)
	if err != nil {
		return err
	}
	if err := d.removeAhead(); err != nil {
		return err
	}
	return d.Rollback()
}

// checkFormat refuses unknown formats.
func checkFormat(tx *bbolt.Tx) error {
	state := tx.Bucket(bucketState)
	if state == nil || state.Get(keyFormat) == nil {
		return errors.New("it is a bbolt file, but not a database of the embedded server")
	}
	if format := string(state.Get(keyFormat)); format != diskFormat {
		return fmt.Errorf("its format is %q, and this version of the server reads %q", format, diskFormat)
	}
	known := 0
	err := tx.ForEach(func(name []byte, _ *bbolt.Bucket) error {
		for _, one := range allBuckets {
			if string(one) == string(name) {
				known++
				return nil
			}
		}
		return fmt.Errorf("it has an unknown entry: %q", name)
	})
	if err == nil && known != len(allBuckets) {
		err = fmt.Errorf("%w: parts of it are missing", ErrDamaged)
	}
	return err
}

// checkEnd checks the last block, which has the last events that clients were told about. From the position ahead on,
// there are events that nobody was told about.
func checkEnd(tx *bbolt.Tx, tip Tip, ahead int64) error {
	c := tx.Bucket(bucketLog).Cursor()
	k, v := c.Last()
	if ahead > 0 {
		k, v = lastUpTo(c, positionKey(Position{Commit: ahead}))
		if k != nil && parsePosition(k).Commit >= ahead {
			k, v = c.Prev()
		}
	}
	if k == nil {
		return nil
	}
	records, err := openBlock(k, v)
	for len(records) > 0 && err == nil {
		var s stored
		if s, records, err = nextStored(records); err == nil && s.commit >= tip.End {
			err = fmt.Errorf("%w: there is a record past the end of the log", ErrDamaged)
		}
	}
	return err
}

func putTip(tx *bbolt.Tx, tip Tip) error {
	return tx.Bucket(bucketState).Put(keyTip, positionKey(Position{tip.Commit, tip.End}))
}

func putScavenged(tx *bbolt.Tx, to int64) error {
	return tx.Bucket(bucketState).Put(keyScavenged, binary.BigEndian.AppendUint64(nil, uint64(to)))
}
