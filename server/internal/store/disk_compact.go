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

// bbolt neither erases the pages that it frees nor shrinks its file. So Compact copies the remaining data to a new
// file, which it keeps locked, and renames it over the old one. Compact runs in the writer, so no commit can happen
// during the copy. A crash at any moment therefore leaves a complete database under the original name.

const (
	// compactSuffix is added to the database's file name to name the temporary copy that Compact writes.
	compactSuffix = ".scavenging"
	// compactBytes limits the memory that one transaction of the copy uses. Each entry counts as its key and value plus
	// entryOverhead bytes.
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

// compactPaths returns the path of the database file, and the path for its temporary copy. It resolves symbolic links.
// Otherwise, the rename would replace only the link and leave the old file on disk.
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

	if err := d.file.copyPermissions(file); err != nil {
		return errors.Join(err, db.Close())
	}
	if err := d.read(func(tx *bbolt.Tx) error { return copyBuckets(db, tx, stop) }); err != nil {
		return errors.Join(err, db.Close())
	}

	old := d.db
	if err := d.replace(db, file, next, path); err != nil {
		return errors.Join(err, db.Close())
	}
	defer old.release()

	if err := syncDir(filepath.Dir(path)); err != nil {
		// The directory sync failed, so a power failure could bring back the old file. Stop accepting writes, because
		// they would be lost with the new file.
		d.fatal = fmt.Errorf("%w: nothing can be written until the database is reopened", err)
	}
	return d.fatal
}

// copyPermissions copies f's mode to another file. It also copies the owner, if the process is allowed to.
func (f *diskFile) copyPermissions(to *diskFile) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}

	copyOwner(to.File, info)
	if info.Mode() == to.info.Mode() { // avoid a needless Chmod, which some file systems do not support
		return nil
	}
	return to.Chmod(info.Mode())
}

// copyBuckets copies all data to another database, including the events of an unfinished large append. We do not use
// bbolt.Compact, because it cannot be canceled and would bypass our handling of panics.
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
				last = k
				size += len(k) + len(v) + entryOverhead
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

// replace renames the compacted file over the old one, and switches the Disk to it. Readers are blocked meanwhile.
func (d *Disk) replace(db *guardedDB, file *diskFile, from, to string) error {
	d.replacing.Lock()
	defer d.replacing.Unlock()

	if err := d.file.missing(); err != nil { // do not overwrite a file that someone else has put at this path
		return err
	}
	if !d.renamesOpen {
		return d.replaceClosed(db, from, to)
	}

	if err := d.rename(from, to); err != nil {
		return err
	}
	file.path = d.path
	d.db = db
	d.file = file
	d.free = freeList{}
	return nil
}

// replaceClosed replaces the database file with its compacted copy. It is for Windows, which cannot rename open files,
// so it closes both files first. If another process locks the file before we reopen it, this Disk becomes unusable.
func (d *Disk) replaceClosed(next *guardedDB, from, to string) error {
	if d.db.backups.Load() > 0 {
		return errBackup
	}

	renameErr := errors.Join(next.Close(), d.db.Close())
	if renameErr == nil {
		renameErr = d.rename(from, to)
	}

	// Reopen the database even if the rename has failed, so that the old file remains in use.
	info, err := os.Stat(d.path)
	if err == nil {
		var db *guardedDB
		var file *diskFile
		if db, file, err = openBolt(d.path, info.Size()); err == nil {
			d.db = db
			d.file = file
			d.free = freeList{}
			return renameErr
		}
	}
	d.fatal = fmt.Errorf("%w: nothing can be read or written until the database is reopened", err)
	return d.fatal
}
