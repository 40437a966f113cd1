package store

import "io"

// Backup writes a copy of the file, as it is when Backup begins. to gets the size of the copy and returns where to
// write it. Reads and writes go on meanwhile. If Compact replaces the file, Backup goes on with the old one, whose room
// is free only after the end.
func (d *Disk) Backup(to func(size int64) io.Writer) error {
	d.replacing.RLock()
	db := d.db
	db.sharers.Add(1)
	d.replacing.RUnlock()
	defer db.release()
	tx, err := db.begin(false)
	if err != nil {
		return d.explained(err)
	}
	defer db.endRead(tx)
	_, err = tx.WriteTo(to(tx.Size()))
	return err
}
