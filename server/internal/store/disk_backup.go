package store

import "io"

// Backup writes a copy of the file, as it is when Backup begins. to gets the size of the copy and returns where to
// write it. Reads and writes go on meanwhile, but the room of events that a scavenge removes is free only after the
// end.
func (d *Disk) Backup(to func(size int64) io.Writer) error {
	tx, err := d.db.begin(false)
	if err != nil {
		return d.explained(err)
	}
	defer d.db.endRead(tx)
	_, err = tx.WriteTo(to(tx.Size()))
	return err
}
