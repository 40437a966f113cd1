package store

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"
)

// checkBeforeOpen opens a file read-only, and returns an error if it is damaged or is not one of our databases.
//
// Opening such a file for writing would do harm on Windows, where bbolt first pads it with zeros. That would modify a
// file that is not ours, or hide a truncation. If bbolt then panicked, the file would stay mapped, and could not be
// replaced with a backup.
func checkBeforeOpen(path string) error {
	db, file, err := lockAndMap(path, bbolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()

	err = catchPanics(func() error {
		err := checkPages(file)
		if err != nil {
			return err
		}
		return db.View(func(tx *bbolt.Tx) error {
			_, err := readDiskState(tx)
			return err
		})
	})
	if err != nil {
		return withPath(path, err)
	}
	return nil
}

// checkPages checks that the file is not truncated, and that bbolt can determine which of its pages are free.
func checkPages(file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}

	p := readPages(file, info.Size())
	needed := int64(p.end) * p.pageSize
	if p.size < needed {
		return fmt.Errorf("%w: it has %d bytes and should have %d", ErrDamaged, p.size, needed)
	}

	// Without a stored free list, bbolt scans all pages in its own goroutine, where a damaged page would crash the
	// process. So check every page first.
	if p.freeList == noFreeList {
		return p.check()
	}
	_, err = p.readFreeList()
	return err
}

// checkFormat returns an error unless the file has the format version and exactly the buckets that we expect.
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
		for _, expected := range allBuckets {
			if string(expected) == string(name) {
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

// checkEnd verifies the log's last block, which holds the events that were most recently acknowledged to clients.
func checkEnd(tx *bbolt.Tx, tip Tip, ahead int64) error {
	c := tx.Bucket(bucketLog).Cursor()
	k, v := c.Last()
	// Skip the blocks of an unfinished large append, because its events were never acknowledged.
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
		var s storedRecord
		if s, records, err = nextStored(records); err == nil && s.commit >= tip.End {
			err = fmt.Errorf("%w: there is a record past the end of the log", ErrDamaged)
		}
	}
	return err
}
