package store

import "io"

// Backup writes a snapshot of the file. It calls to with the snapshot's size to get the destination. Reads and writes
// continue in the meantime. If Compact replaces the file, Backup keeps reading the old one, whose disk space is
// reclaimed only when Backup returns.
func (d *Disk) Backup(to func(size int64) io.Writer) error {
	d.replacing.RLock()
	db := d.db
	db.backups.Add(1)
	d.replacing.RUnlock()
	defer db.release()

	tx, err := db.begin(false)
	if err != nil {
		return d.explainDamage(err)
	}
	defer db.endRead(tx)

	_, err = tx.WriteTo(to(tx.Size()))
	return err
}
