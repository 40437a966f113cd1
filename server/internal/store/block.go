package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"go.etcd.io/bbolt"
)

// The log is stored in blocks. A block is a checksum followed by consecutive records, all written by one bbolt
// transaction. Its key is the position of its first record. Only a scavenge changes a block: it removes records, but
// keeps the key.

// blockBytes is the target size of a block: the record that reaches this size is the block's last. Smaller blocks would
// need more keys. Larger blocks would slow down reading one event, because the whole block must be checked.
const blockBytes = 8 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	checksumSize   = 4
	recordFixed    = 4 + 1 + 5*8 + 16 // a record starts with its length, kind, five 64-bit numbers and event ID
	positionSize   = 16
	entryKeySize   = 16
	entryValueSize = positionSize + 16
)

func checksum(key, records []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, records)
}

// storedRecord is a record decoded from a block. Its byte slices point into the block's memory.
type storedRecord struct {
	kind                             Kind
	stream                           uint64
	number, commit, prepare, created int64
	id                               []byte
	name, typ, encoded               []byte
	raw                              []byte // the whole record as it is encoded in the block
}

func (s *storedRecord) position() Position { return Position{s.commit, s.prepare} }

// appendStored encodes r in the format of a block and appends it to b. stream is the numeric ID of r's stream.
func appendStored(b []byte, r *Record, stream uint64) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, byte(r.Kind))
	b = binary.BigEndian.AppendUint64(b, stream)
	for _, n := range [...]int64{r.Number, r.Commit, r.Prepare, r.Created} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}

	b = append(b, r.ID[:]...)
	b = binary.AppendUvarint(b, uint64(len(r.Stream)))
	b = append(b, r.Stream...)
	b = binary.AppendUvarint(b, uint64(len(r.Type)))
	b = append(b, r.Type...)
	b = append(b, r.Encoded...)

	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start))
	return b
}

// openBlock verifies the checksum of a block and returns its records.
func openBlock(key, value []byte) ([]byte, error) {
	if len(key) != positionSize {
		return nil, fmt.Errorf("%w: invalid record position %x", ErrDamaged, key)
	}
	if len(value) < checksumSize || binary.BigEndian.Uint32(value) != checksum(key, value[checksumSize:]) {
		return nil, fmt.Errorf("%w: checksum mismatch in the records starting at position %v", ErrDamaged, parsePosition(key))
	}
	return value[checksumSize:], nil
}

var errNoRecord = fmt.Errorf("%w: invalid record", ErrDamaged)

// nextStored decodes the first record in records, and returns the bytes that follow it.
func nextStored(records []byte) (s storedRecord, rest []byte, err error) {
	if len(records) < recordFixed {
		return s, nil, errNoRecord
	}
	size := int(binary.BigEndian.Uint32(records))
	if size < recordFixed || size > len(records) {
		return s, nil, errNoRecord
	}

	s.raw = records[:size]
	rest = records[size:]
	s.kind = Kind(s.raw[4])
	number := func(i int) int64 { return int64(binary.BigEndian.Uint64(s.raw[5+8*i:])) }
	s.stream = uint64(number(0))
	s.number = number(1)
	s.commit = number(2)
	s.prepare = number(3)
	s.created = number(4)
	s.id = s.raw[recordFixed-16 : recordFixed]

	var ok1, ok2 bool
	tail := s.raw[recordFixed:]
	s.name, tail, ok1 = cutString(tail)
	s.typ, s.encoded, ok2 = cutString(tail)
	if !ok1 || !ok2 {
		return s, nil, errNoRecord
	}
	return s, rest, nil
}

// cutString splits a length-prefixed string off the front of b.
func cutString(b []byte) (text, rest []byte, ok bool) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n > uint64(len(b)-size) {
		return nil, nil, false
	}
	return b[size : size+int(n)], b[size+int(n):], true
}

// indexEntry is an entry of the stream index. It points to the block that holds a stream's events numbered first to
// last, minus any that were scavenged. A tombstone always gets a separate entry.
type indexEntry struct {
	stream      uint64
	first, last int64
	commit      int64    // the commit position of the entry's last event
	block       Position // the key of the block
}

func (e *indexEntry) key() []byte { return entryKey(e.stream, e.first) }

func entryKey(stream uint64, number int64) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, entryKeySize), stream)
	return binary.BigEndian.AppendUint64(b, uint64(number))
}

func (e *indexEntry) value() []byte {
	b := append(make([]byte, 0, entryValueSize), positionKey(e.block)...)
	b = binary.BigEndian.AppendUint64(b, uint64(e.last))
	return binary.BigEndian.AppendUint64(b, uint64(e.commit))
}

// parseEntry decodes an entry of the stream index from its key and value.
func parseEntry(key, value []byte) (e indexEntry, err error) {
	if len(key) != entryKeySize || len(value) != entryValueSize {
		return e, fmt.Errorf("%w: invalid entry %x in the stream index", ErrDamaged, key)
	}

	e.stream = binary.BigEndian.Uint64(key)
	e.first = int64(binary.BigEndian.Uint64(key[8:]))
	e.block = parsePosition(value)
	e.last = int64(binary.BigEndian.Uint64(value[16:]))
	e.commit = int64(binary.BigEndian.Uint64(value[24:]))
	if e.first < 0 || e.last < e.first {
		return e, fmt.Errorf("%w: invalid entry %x in the stream index", ErrDamaged, key)
	}
	return e, nil
}

func positionKey(p Position) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, positionSize), uint64(p.Commit))
	return binary.BigEndian.AppendUint64(b, uint64(p.Prepare))
}

func parsePosition(b []byte) Position {
	return Position{int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[8:]))}
}

// nameKey returns the key under which a stream's name is stored. A long name is shortened to a prefix plus its hash, to
// limit the size of the key.
func nameKey(name string) []byte {
	const longest, kept = 255, 224
	if len(name) <= longest {
		return append([]byte{0}, name...)
	}
	hash := sha256.Sum256([]byte(name))
	return append(append([]byte{1}, name[:kept]...), hash[:]...)
}

// nameOfKey returns the stream name in a key that nameKey made. The key of a long name contains only a prefix, which is
// returned with "..." appended.
func nameOfKey(key []byte) string {
	name := key[1:]
	if key[0] == 0 || len(name) < sha256.Size { // a damaged key may be too short for a hash
		return string(name)
	}

	prefix := string(name[:len(name)-sha256.Size])
	return strings.ToValidUTF8(prefix, "") + "..." // the prefix may end inside a character
}

// blockWriter groups records into blocks and writes them.
type blockWriter struct {
	log, streams, names *bbolt.Bucket

	buf         []byte
	start       int             // the offset in buf at which the current block starts
	first       Position        // the key of the current block
	openStreams []*stagedStream // the streams that have events in the current block
}

// newBlockWriter returns a blockWriter that writes to tx and reuses buf as its encoding buffer.
func newBlockWriter(tx *bbolt.Tx, buf []byte) *blockWriter {
	w := &blockWriter{
		log:     tx.Bucket(bucketLog),
		streams: tx.Bucket(bucketStreams),
		names:   tx.Bucket(bucketNames),
		buf:     buf[:0],
	}
	w.log.FillPercent = 1 // blocks are only appended, so pages need no free space for later inserts
	return w
}

// add appends a record to the current block, and writes the block once it is full.
func (w *blockWriter) add(r stagedRecord) error {
	if len(w.buf) == w.start {
		w.first = r.Position()
		w.buf = append(w.buf, make([]byte, checksumSize)...)
	}

	id := uint64(0)
	if s := r.stream; s != nil {
		if err := w.assignID(s, r.Stream); err != nil {
			return err
		}
		id = s.head.id

		e := indexEntry{stream: id, first: r.Number, last: r.Number, commit: r.Commit, block: w.first}
		switch {
		case r.Number == DeletedNumber:
			if err := w.streams.Put(e.key(), e.value()); err != nil {
				return err
			}
		case s.open:
			s.entry.last = e.last
			s.entry.commit = e.commit
		default:
			s.entry = e
			s.open = true
			w.openStreams = append(w.openStreams, s)
		}
	}

	w.buf = appendStored(w.buf, r.Record, id)
	if len(w.buf)-w.start >= blockBytes {
		return w.flush()
	}
	return nil
}

// assignID assigns a numeric ID to a stream that has none yet, and stores the ID under the stream's name.
func (w *blockWriter) assignID(s *stagedStream, name string) (err error) {
	if s.head.id != 0 {
		return nil
	}
	if s.head.id, err = w.names.NextSequence(); err != nil {
		return err
	}
	return w.names.Put(nameKey(name), binary.BigEndian.AppendUint64(nil, s.head.id))
}

// flush writes the current block and the index entries that point to it.
func (w *blockWriter) flush() error {
	if len(w.buf) == w.start {
		return nil
	}

	block := w.buf[w.start:len(w.buf):len(w.buf)]
	w.start = len(w.buf)
	if err := putBlock(w.log, w.first, block); err != nil {
		return err
	}

	for _, s := range w.openStreams {
		if err := w.streams.Put(s.entry.key(), s.entry.value()); err != nil {
			return err
		}
		s.open = false
	}
	w.openStreams = w.openStreams[:0]
	return nil
}

// putBlock stores a block in the log, after writing the checksum into the bytes reserved at its start. bbolt does not
// copy the block, so the caller must not change it until the transaction ends.
func putBlock(log *bbolt.Bucket, at Position, block []byte) error {
	key := positionKey(at)
	binary.BigEndian.PutUint32(block, checksum(key, block[checksumSize:]))
	return log.Put(key, block)
}

// lastUpTo moves the cursor to the greatest key that is less than or equal to key, and returns that key and its value.
func lastUpTo(c *bbolt.Cursor, key []byte) (k, v []byte) {
	switch k, v = c.Seek(key); {
	case k == nil:
		return c.Last()
	case bytes.Equal(k, key):
		return k, v
	default:
		return c.Prev()
	}
}

// addCopies adds copies of the found records to the page, so that they stay valid after the transaction ends. The
// copies share one allocation for their encoded events.
func (p *page) addCopies(found []storedRecord, backward bool) {
	if backward {
		slices.Reverse(found)
	}

	size := 0
	for i := range found {
		size += len(found[i].encoded)
	}
	copies, buf := p.allocate(len(found), size)

	for i := range found {
		s, r := &found[i], &copies[i]
		*r = Record{Kind: s.kind, Number: s.number, Commit: s.commit, Prepare: s.prepare, Created: s.created}
		copy(r.ID[:], s.id)
		r.Stream, p.name = reuseString(p.name, s.name)
		r.Type, p.typ = reuseString(p.typ, s.typ)
		if n := len(s.encoded); n > 0 {
			buf = append(buf, s.encoded...)
			r.Encoded = buf[len(buf)-n : len(buf) : len(buf)]
		}
		p.found = append(p.found, r)
	}
	p.bytes += size
}

// allocate returns memory for n records and size bytes of encoded events. It never overlaps the records that are
// already in the page.
func (p *page) allocate(n, size int) ([]Record, []byte) {
	if !p.lent {
		return make([]Record, n), make([]byte, 0, size)
	}

	if cap(p.recordBuf)-len(p.recordBuf) < n {
		p.recordBuf = make([]Record, 0, max(n, 2*cap(p.recordBuf)))
	}
	if cap(p.buf)-len(p.buf) < size {
		p.buf = make([]byte, 0, max(size, 2*cap(p.buf)))
	}

	copies := p.recordBuf[len(p.recordBuf) : len(p.recordBuf)+n]
	buf := p.buf[len(p.buf) : len(p.buf) : len(p.buf)+size]
	p.recordBuf = p.recordBuf[:len(p.recordBuf)+n]
	p.buf = p.buf[:len(p.buf)+size]
	return copies, buf
}

// reuseString converts text to a string, and avoids the allocation if text equals last. Consecutive records often have
// the same stream name and event type.
func reuseString(last string, text []byte) (string, string) {
	if last != string(text) {
		last = strings.Clone(string(text))
	}
	return last, last
}
