package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// This file reads the pages of a file without bbolt, which ends the process or opens nothing when it finds certain
// kinds of damage. A bucket is a tree: branch pages have the first keys and the numbers of the pages below them, and
// leaf pages have keys and values. Numbers have the byte order of the machine.

// pageFile has the pages of a file as of its last commit.
type pageFile struct {
	io.ReaderAt
	meta
	size  int64
	metas int // the number of meta pages that are not damaged
}

// meta is a meta page. There are two, and a commit overwrites the older one.
type meta struct {
	pageSize int64
	root     uint64 // the page with the buckets
	freeList uint64 // the page with the list of free pages, or noFreeList
	end      uint64 // the number of pages in use
	commit   uint64 // the number of the transaction
}

const (
	noFreeList     = ^uint64(0)
	pageHeaderSize = 16
	elementSize    = 16
	metaSize       = 64
	metaMagic      = 0xED0CDAED

	branchPage   = 1
	leafPage     = 2
	freeListPage = 16
	bucketFlag   = 1 // of an element whose value is a bucket
)

func number(b []byte, at int) uint64   { return binary.NativeEndian.Uint64(b[at:]) }
func number32(b []byte, at int) uint64 { return uint64(binary.NativeEndian.Uint32(b[at:])) }

// readMeta reads a meta page and verifies its checksum.
func readMeta(f io.ReaderAt, at int64) (m meta, err error) {
	b := make([]byte, pageHeaderSize+metaSize)
	if _, err := f.ReadAt(b, at); err != nil {
		return m, err
	}
	b = b[pageHeaderSize:]
	sum := fnv.New64a()
	_, _ = sum.Write(b[:metaSize-8])
	if number32(b, 0) != metaMagic || number(b, metaSize-8) != sum.Sum64() {
		return m, fmt.Errorf("%w: checksum mismatch in the meta page at byte %d", ErrDamaged, at)
	}
	return meta{pageSize: int64(number32(b, 8)), root: number(b, 16), freeList: number(b, 32), end: number(b, 40), commit: number(b, 48)}, nil
}

// readPages finds the last commit of a file. If both meta pages are damaged, the result has no root.
func readPages(f io.ReaderAt, size int64) *pageFile {
	p := &pageFile{ReaderAt: f, size: size, meta: meta{pageSize: int64(os.Getpagesize()), freeList: noFreeList}}
	const smallest, largest = 1 << 10, 16 << 20
	for at := int64(0); at <= largest; at = max(smallest, 2*at) {
		m, err := readMeta(f, at)
		if err != nil || (at > 0 && m.pageSize != at) {
			continue
		}
		if p.metas++; m.commit >= p.commit {
			p.meta = m
		}
	}
	return p
}

// page reads a page with the pages that continue it.
func (p *pageFile) page(id uint64) ([]byte, error) {
	header := make([]byte, pageHeaderSize)
	if id > uint64(p.size/p.pageSize) {
		return nil, fmt.Errorf("%w: page %d is past the end of the file", ErrDamaged, id)
	}
	at := int64(id) * p.pageSize
	if _, err := p.ReadAt(header, at); err != nil {
		return nil, p.readError(id, err)
	}
	length := (int64(number32(header, 12)) + 1) * p.pageSize
	if number(header, 0) != id || at+length > p.size {
		return nil, fmt.Errorf("%w: page %d has unexpected content", ErrDamaged, id)
	}
	b := make([]byte, length)
	if _, err := p.ReadAt(b, at); err != nil {
		return nil, p.readError(id, err)
	}
	return b, nil
}

// readFreeList returns the numbers of the free pages, in eight bytes each.
func (p *pageFile) readFreeList() ([]byte, error) {
	page, err := p.page(p.freeList)
	if err != nil {
		return nil, err
	}
	const large = 0xFFFF // then the first number is the count
	count, ids := uint64(binary.NativeEndian.Uint16(page[10:])), page[pageHeaderSize:]
	if count == large {
		count, ids = number(ids, 0), ids[8:]
	}
	if binary.NativeEndian.Uint16(page[8:]) != freeListPage || count > uint64(len(ids)/8) {
		return nil, fmt.Errorf("%w: page %d is not a list of free pages", ErrDamaged, p.freeList)
	}
	return ids[:8*count], nil
}

func (p *pageFile) readError(id uint64, err error) error {
	return fmt.Errorf("%w: page %d cannot be read: %w", ErrDamaged, id, err)
}

// element is an element of a branch page, with the number of a page, or of a leaf page, with a value.
type element struct {
	key, value []byte
	page       uint64
	isBucket   bool
}

// elements returns the elements of a page that can be read, and an error if there are others.
func elements(page []byte) (all []element, isLeaf bool, err error) {
	flags, count := binary.NativeEndian.Uint16(page[8:]), int(binary.NativeEndian.Uint16(page[10:]))
	if flags != branchPage && flags != leafPage {
		return nil, false, fmt.Errorf("%w: unknown page type", ErrDamaged)
	}
	isLeaf = flags == leafPage
	for i := range count {
		at := pageHeaderSize + i*elementSize
		if at+elementSize > len(page) {
			return all, isLeaf, fmt.Errorf("%w: a page claims more entries than it can hold", ErrDamaged)
		}
		head, e := page[at:], element{}
		from, keySize, valueSize := number32(head, 0), number32(head, 4), uint64(0)
		if isLeaf {
			e.isBucket = from&bucketFlag != 0
			from, keySize, valueSize = number32(head, 4), number32(head, 8), number32(head, 12)
		} else {
			e.page = number(head, 8)
		}
		if from += uint64(at); from+keySize+valueSize > uint64(len(page)) {
			err = fmt.Errorf("%w: an entry extends outside its page", ErrDamaged)
			continue
		}
		e.key, e.value = page[from:from+keySize], page[from+keySize:from+keySize+valueSize]
		all = append(all, e)
	}
	return all, isLeaf, err
}

// treeReader reads the keys and values of a bucket in their order.
type treeReader struct {
	*pageFile
	visit func(e *element) error
	// lost is called for damage. The keys from low to high are missing or incomplete there. A nil high has no limit.
	lost func(low, high []byte, err error) error
}

// maxDepth is more than the depth of any tree. A damaged page can refer to a page above it.
const maxDepth = 32

func (t *treeReader) read(id uint64, low, high []byte, depth int) error {
	page, err := t.page(id)
	if err == nil && (depth > maxDepth || id >= t.end) {
		err = fmt.Errorf("%w: unexpected reference to page %d", ErrDamaged, id)
	}
	if err != nil {
		return t.lost(low, high, err)
	}
	return t.readPage(page, low, high, depth)
}

func (t *treeReader) readPage(page, low, high []byte, depth int) error {
	all, isLeaf, err := elements(page)
	if err == nil && !areInOrder(all, low, high) {
		err = fmt.Errorf("%w: a page's keys are out of order", ErrDamaged)
	}
	if err != nil {
		if err := t.lost(low, high, err); err != nil {
			return err
		}
	}
	for i := range all {
		if isLeaf {
			if err := t.visit(&all[i]); err != nil {
				return err
			}
			continue
		}
		to := high
		if i+1 < len(all) {
			to = all[i+1].key
		}
		if err := t.read(all[i].page, all[i].key, to, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// areInOrder reports whether the keys increase from low to high. A nil high has no limit.
func areInOrder(all []element, low, high []byte) bool {
	for i := range all {
		key := all[i].key
		if bytes.Compare(key, low) < 0 || (i > 0 && bytes.Equal(key, low)) || (high != nil && bytes.Compare(key, high) >= 0) {
			return false
		}
		low = key
	}
	return true
}

// bucket reads a bucket of the root.
func (t *treeReader) bucket(name []byte) error {
	found := false
	root := treeReader{pageFile: t.pageFile, lost: t.lost, visit: func(e *element) error {
		if found = found || string(e.key) == string(name); string(e.key) != string(name) {
			return nil
		}
		const headerSize = 16
		switch {
		case !e.isBucket || len(e.value) < headerSize:
			return t.lost(nil, nil, fmt.Errorf("%w: invalid bucket %s", ErrDamaged, name))
		case number(e.value, 0) != 0:
			return t.read(number(e.value, 0), nil, nil, 0)
		case len(e.value) < headerSize+pageHeaderSize:
			return t.lost(nil, nil, fmt.Errorf("%w: invalid bucket %s", ErrDamaged, name))
		}
		return t.readPage(e.value[headerSize:], nil, nil, 0) // a small bucket is in the page of the root
	}}
	err := root.read(t.root, nil, nil, 0)
	if err == nil && !found {
		err = t.lost(nil, nil, fmt.Errorf("%w: the bucket %s is missing", ErrDamaged, name))
	}
	return err
}

// check returns an error if a page of a bucket is damaged. It does not check blocks.
func (p *pageFile) check() error {
	t := treeReader{pageFile: p, lost: func(_, _ []byte, err error) error { return err }, visit: func(e *element) error {
		if e.isBucket {
			return fmt.Errorf("%w: unexpected bucket %q", ErrDamaged, e.key)
		}
		return nil
	}}
	for _, name := range allBuckets {
		if err := t.bucket(name); err != nil {
			return err
		}
	}
	return nil
}

// lockPages opens a file to read its pages. It returns ErrTimeout of bbolt if a server has the file open, which would
// change it meanwhile.
func lockPages(path string) (p *pageFile, unlock func(), err error) {
	f, err := os.Open(path) // #nosec G304 -- the caller chooses the directory
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	var db *bbolt.DB // only has the lock; a damaged file may not open, but then no server can have it open
	err = catchPanics(func() (err error) {
		db, err = bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: lockTime})
		return err
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, nil, errors.Join(err, f.Close())
	}
	unlock = func() {
		if db != nil {
			_ = db.Close()
		}
		_ = f.Close()
	}
	if replaced(path, info) {
		unlock()
		return nil, nil, bolterrors.ErrTimeout
	}
	return readPages(f, info.Size()), unlock, nil
}
