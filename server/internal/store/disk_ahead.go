package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/bbolt"
)

// AheadWriter is a store that can write many events of one stream in several commits, with other commits between them.
// Readers see none of the events before FinishAhead, and then all of them. All methods are for the writer only.
type AheadWriter interface {
	// AheadFrom returns the position for the first event. Other records that are written meanwhile get lower positions.
	AheadFrom() int64
	// WriteAhead writes the next events. After an error, call DropAhead. From the first call until FinishAhead or
	// DropAhead, nothing else may write to the stream.
	WriteAhead(records []Record) error
	// FinishAhead makes the events visible. end is the position after the last of them. No records may be staged. After
	// an error, call DropAhead and Rollback.
	FinishAhead(end int64) error
	// DropAhead removes the events. If that fails, the store retries later.
	DropAhead()
}

// aheadGap is how far beyond the end of the log a large append is placed while it is written in several commits. This
// leaves log positions free for other writes in the meantime. If they use up the gap, they fail with ErrOrder.
const aheadGap = 64 << 30

// keyAhead is the key that marks an unfinished large append in the file. Its value is the position of the append's
// first event, followed by the stream name.
var keyAhead = []byte("ahead")

// ahead tracks a large append whose events are in the file but not visible yet. The events are stored in ordinary
// blocks. Readers ignore them because their positions lie beyond the end of the log.
type ahead struct {
	from   int64 // the position of the append's first event, or 0 if there is no unfinished append
	name   headName
	stream *stagedStream // nil if the append was abandoned and its events must be removed
	last   Position
}

// AheadFrom implements AheadWriter.
func (d *Disk) AheadFrom() int64 { return d.staged.End + aheadGap }

// WriteAhead implements AheadWriter.
func (d *Disk) WriteAhead(records []Record) error {
	a := &d.ahead
	if a.from > 0 && a.stream == nil {
		if err := d.removeAhead(); err != nil {
			return err
		}
	}

	if a.from == 0 {
		name := nameOf(records[0].Stream)
		h, err := d.headOf(name, d.Tip().Commit)
		if err != nil {
			return err
		}
		*a = ahead{from: records[0].Commit, name: name, stream: &stagedStream{head: h}}
	}

	return d.update(func(tx *bbolt.Tx) error {
		value := binary.BigEndian.AppendUint64(nil, uint64(a.from))
		if err := tx.Bucket(bucketState).Put(keyAhead, append(value, a.name.String()...)); err != nil {
			return err
		}

		w := newBlockWriter(tx, d.buf)
		for i := range records {
			r := &records[i]
			if r.Number != a.stream.head.last+1 || !a.last.Before(r.Position()) {
				return fmt.Errorf("%w: event %d at position %v", ErrOrder, r.Number, r.Position())
			}
			if err := w.add(stagedRecord{r, a.stream}); err != nil {
				return err
			}
			a.stream.head.addEvent(r)
			a.last = r.Position()
		}

		err := w.flush()
		d.buf = w.buf
		return err
	})
}

// FinishAhead implements AheadWriter.
func (d *Disk) FinishAhead(end int64) error {
	a := &d.ahead
	if a.stream == nil || len(d.stagedRecords) > 0 {
		return errors.New("there are no events to make visible, or others are staged")
	}

	tip := Tip{Commit: a.last.Commit, End: end}
	err := d.update(func(tx *bbolt.Tx) error {
		if err := tx.Bucket(bucketState).Delete(keyAhead); err != nil {
			return err
		}
		return putTip(tx, tip)
	})
	if err != nil {
		return err
	}

	d.heads.committed(map[headName]*stagedStream{a.name: a.stream})
	d.tip.Store(&tip)
	d.staged = tip
	d.last = Position{end - 1, end - 1}
	*a = ahead{}
	return nil
}

// DropAhead implements AheadWriter. If the events cannot be removed now, for example because the disk is full, they are
// removed before the next ones are written, or when the store is opened again.
func (d *Disk) DropAhead() {
	d.ahead.stream = nil
	_ = d.removeAhead()
}

// removeAhead deletes the events of an unfinished large append from the file, in as many transactions as it takes.
func (d *Disk) removeAhead() error {
	if d.ahead.from == 0 {
		return nil
	}

	for more := true; more; {
		err := d.update(func(tx *bbolt.Tx) (err error) {
			more, err = d.ahead.remove(tx)
			return err
		})
		if err != nil {
			return err
		}
	}

	d.heads.clear()
	d.ahead = ahead{}
	return nil
}

// remove cleans up after a large append that was written only in part. Each call deletes a limited amount of its data,
// and reports whether another call is needed.
func (a *ahead) remove(tx *bbolt.Tx) (more bool, err error) {
	const blocks = 4096
	log, streams := tx.Bucket(bucketLog), tx.Bucket(bucketStreams)

	// Collect the keys before deleting them, because a bbolt cursor skips keys if others are deleted under it.
	var keys [][]byte
	c := log.Cursor()
	for k, _ := c.Seek(positionKey(Position{Commit: a.from})); k != nil && len(keys) < blocks; k, _ = c.Next() {
		keys = append(keys, k)
	}
	if len(keys) > 0 {
		return true, deleteAll(log, keys)
	}

	// All blocks are gone. Finish by deleting their index entries and the marker of the unfinished append.
	id, err := streamID(tx, a.name.String())
	if err != nil {
		return false, err
	}
	c = streams.Cursor()
	for k, v := lastUpTo(c, entryKey(id, DeletedNumber)); k != nil; k, v = c.Prev() {
		e, err := parseEntry(k, v)
		if err != nil {
			return false, err
		}
		if e.stream != id || e.commit < a.from {
			break
		}
		keys = append(keys, k)
	}

	if err := deleteAll(streams, keys); err != nil {
		return false, err
	}
	return false, tx.Bucket(bucketState).Delete(keyAhead)
}

func deleteAll(from *bbolt.Bucket, keys [][]byte) error {
	for _, k := range keys {
		if err := from.Delete(k); err != nil {
			return err
		}
	}
	return nil
}

// readAheadState returns the unfinished large append that is recorded in the file, if any. A file has one if the server
// crashed, or the file was backed up, in the middle of the append.
func readAheadState(state *bbolt.Bucket) (a ahead, err error) {
	v := state.Get(keyAhead)
	if v == nil {
		return a, nil
	}
	if len(v) <= 8 {
		return a, fmt.Errorf("%w: the position of unfinished events is missing", ErrDamaged)
	}
	return ahead{from: int64(binary.BigEndian.Uint64(v)), name: nameOf(string(v[8:]))}, nil
}
