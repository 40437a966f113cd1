package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"
)

// bbolt neither overwrites the pages that it frees nor shortens its file. So Compact copies what is left to a new file,
// and gives that the name of the old one. The writer does this itself, so both files have the same records, and a kill
// at any moment leaves a complete one under the name. The new file is locked before it gets the name.

const (
	// compactSuffix ends the name of the new file until it is complete.
	compactSuffix = ".scavenging"
	// compactBytes bounds the memory for one transaction of the copy. An entry needs entryOverhead beside its bytes.
	compactBytes, entryOverhead = 4 << 20, 128
)

var (
	errStopped = errors.New("the server is shutting down")
	errBackup  = errors.New("a backup is in progress, and this operating system cannot replace an open file")
)

// Compact implements Store.
func (d *Disk) Compact(stop <-chan struct{}) error {
	if d.fatal != nil {
		return d.fatal
	}
	if err := d.compact(stop); err != nil {
		return fmt.Errorf("compact %s: %w; the file may still contain removed events: fix the cause and scavenge again", d.path, err)
	}
	return nil
}

// compactPaths returns the paths of the file and of the new one. It follows links, because the old file would stay if a
// link were replaced.
func (d *Disk) compactPaths() (path, next string, err error) {
	path, err = filepath.EvalSymlinks(d.path)
	return path, path + compactSuffix, err
}

func (d *Disk) compact(stop <-chan struct{}) error {
	if err := d.Missing(); err != nil {
		return err
	}
	path, next, err := d.compactPaths()
	if err != nil {
		return err
	}
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	defer func() { _ = os.Remove(next) }()
	db, file, err := openBolt(next, 0)
	if err != nil {
		return err
	}
	err = d.file.copyRights(file)
	if err == nil {
		err = d.read(func(tx *bbolt.Tx) error { return copyBuckets(db, tx, stop) })
	}
	if err != nil {
		return errors.Join(err, db.Close())
	}
	old := d.db
	if err := d.replace(db, file, next, path); err != nil {
		return errors.Join(err, db.Close())
	}
	defer old.release()
	if err := syncFolder(filepath.Dir(path)); err != nil {
		// After a power failure the name may lead to the old file, which would not have later events.
		d.fatal = fmt.Errorf("%w: nothing can be written until the database is reopened", err)
	}
	return d.fatal
}

// copyRights gives another file the mode of this one, and its owner if the process may.
func (f *diskFile) copyRights(to *diskFile) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	copyOwner(to.File, info)
	if info.Mode() == to.info.Mode() { // not all file systems have modes
		return nil
	}
	return to.Chmod(info.Mode())
}

// copyBuckets copies everything, also events that are written ahead. bbolt.Compact cannot be stopped, and would read
// without the guard against panics.
func copyBuckets(to *guardedDB, from *bbolt.Tx, stop <-chan struct{}) error {
	for _, name := range allBuckets {
		source := from.Bucket(name)
		c := source.Cursor()
		k, v := c.First()
		var last []byte
		step := func(tx *bbolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists(name)
			if err != nil {
				return err
			}
			b.FillPercent = 1
			for size := 0; k != nil && size < compactBytes; k, v = c.Next() {
				if bytes.Compare(last, k) >= 0 || v == nil {
					return fmt.Errorf("%w: the entries of %q are out of order", ErrDamaged, name)
				}
				if err := b.Put(k, v); err != nil {
					return err
				}
				last, size = k, size+len(k)+len(v)+entryOverhead
			}
			return b.SetSequence(source.Sequence())
		}
		for more := true; more; more = k != nil {
			select {
			case <-stop:
				return errStopped
			default:
			}
			if err := to.Update(step); err != nil {
				return err
			}
		}
	}
	return nil
}

// replace gives the new file the name of the old one, and makes the Disk use it. Readers wait meanwhile.
func (d *Disk) replace(db *guardedDB, file *diskFile, from, to string) error {
	d.replacing.Lock()
	defer d.replacing.Unlock()
	if err := d.file.missing(); err != nil { // a file that somebody has put there must not be overwritten
		return err
	}
	if !d.renamesOpen {
		return d.replaceClosed(db, from, to)
	}
	if err := d.rename(from, to); err != nil {
		return err
	}
	file.path = d.path
	d.db, d.file, d.free = db, file, freeList{}
	return nil
}

// replaceClosed is replace for Windows. It closes both files, and then opens the one that has the name. If another
// server takes the file in between, this one can do nothing more.
func (d *Disk) replaceClosed(next *guardedDB, from, to string) error {
	if d.db.sharers.Load() > 0 {
		return errBackup
	}
	renameErr := errors.Join(next.Close(), d.db.Close())
	if renameErr == nil {
		renameErr = d.rename(from, to)
	}
	info, err := os.Stat(d.path)
	if err == nil {
		var db *guardedDB
		var file *diskFile
		if db, file, err = openBolt(d.path, info.Size()); err == nil {
			d.db, d.file, d.free = db, file, freeList{}
			return renameErr
		}
	}
	d.fatal = fmt.Errorf("%w: nothing can be read or written until the database is reopened", err)
	return d.fatal
}
