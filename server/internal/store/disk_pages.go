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

// This file parses bbolt's file format directly, because some kinds of damage make bbolt crash the process or fail to
// open the file. Each bucket is a tree of pages. A branch page holds the first key and the page number of each child,
// and a leaf page holds keys and values. Numbers are in the machine's byte order.

// pageFile reads the raw pages of a bbolt file, as of the file's last commit.
type pageFile struct {
	io.ReaderAt
	meta
	size  int64
	metas int // the number of meta pages that are not damaged
}

// meta is a decoded bbolt meta page, which describes one commit. A file has two meta pages, and each commit overwrites
// the older one.
type meta struct {
	pageSize int64
	root     uint64 // the number of the root page, which lists the buckets
	freeList uint64 // the number of the page that lists the free pages, or noFreeList
	end      uint64 // the number of pages in use
	commit   uint64 // the ID of the transaction that wrote this meta page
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
	bucketFlag   = 1 // marks a leaf element whose value is a bucket
)

func uint64At(b []byte, at int) uint64 { return binary.NativeEndian.Uint64(b[at:]) }
func uint32At(b []byte, at int) uint64 { return uint64(binary.NativeEndian.Uint32(b[at:])) }

// readMeta reads a meta page and verifies its checksum.
func readMeta(f io.ReaderAt, at int64) (m meta, err error) {
	b := make([]byte, pageHeaderSize+metaSize)
	if _, err := f.ReadAt(b, at); err != nil {
		return m, err
	}

	b = b[pageHeaderSize:]
	sum := fnv.New64a()
	_, _ = sum.Write(b[:metaSize-8])
	if uint32At(b, 0) != metaMagic || uint64At(b, metaSize-8) != sum.Sum64() {
		return m, fmt.Errorf("%w: checksum mismatch in the meta page at byte %d", ErrDamaged, at)
	}

	return meta{
		pageSize: int64(uint32At(b, 8)),
		root:     uint64At(b, 16),
		freeList: uint64At(b, 32),
		end:      uint64At(b, 40),
		commit:   uint64At(b, 48),
	}, nil
}

// readPages returns a pageFile for the newest commit whose meta page is intact. If both meta pages are damaged, the
// result has no root page.
func readPages(f io.ReaderAt, size int64) *pageFile {
	p := &pageFile{ReaderAt: f, size: size, meta: meta{pageSize: int64(os.Getpagesize()), freeList: noFreeList}}

	// The second meta page starts one page into the file. The page size is not known yet, so try each power of two.
	const smallest, largest = 1 << 10, 16 << 20
	for at := int64(0); at <= largest; at = max(smallest, 2*at) {
		m, err := readMeta(f, at)
		if err != nil || (at > 0 && m.pageSize != at) {
			continue
		}
		p.metas++
		if m.commit >= p.commit {
			p.meta = m
		}
	}
	return p
}

// page reads the page with the given number, including its overflow pages.
func (p *pageFile) page(id uint64) ([]byte, error) {
	header := make([]byte, pageHeaderSize)
	if id > uint64(p.size/p.pageSize) {
		return nil, fmt.Errorf("%w: page %d is past the end of the file", ErrDamaged, id)
	}
	at := int64(id) * p.pageSize
	if _, err := p.ReadAt(header, at); err != nil {
		return nil, p.readError(id, err)
	}

	length := (int64(uint32At(header, 12)) + 1) * p.pageSize
	if uint64At(header, 0) != id || at+length > p.size {
		return nil, fmt.Errorf("%w: page %d has unexpected content", ErrDamaged, id)
	}

	b := make([]byte, length)
	if _, err := p.ReadAt(b, at); err != nil {
		return nil, p.readError(id, err)
	}
	return b, nil
}

// readFreeList returns the numbers of the file's free pages, encoded as eight bytes each.
func (p *pageFile) readFreeList() ([]byte, error) {
	page, err := p.page(p.freeList)
	if err != nil {
		return nil, err
	}

	const large = 0xFFFF // this count means that the real count is stored in front of the page numbers
	count, ids := uint64(binary.NativeEndian.Uint16(page[10:])), page[pageHeaderSize:]
	if count == large {
		count = uint64At(ids, 0)
		ids = ids[8:]
	}
	if binary.NativeEndian.Uint16(page[8:]) != freeListPage || count > uint64(len(ids)/8) {
		return nil, fmt.Errorf("%w: page %d is not a list of free pages", ErrDamaged, p.freeList)
	}
	return ids[:8*count], nil
}

func (p *pageFile) readError(id uint64, err error) error {
	return fmt.Errorf("%w: page %d cannot be read: %w", ErrDamaged, id, err)
}

// element is one item in a bbolt page. In a branch page it points to a child page, and in a leaf page it holds a value.
type element struct {
	key, value []byte
	page       uint64
	isBucket   bool
}

// elements decodes the elements of a branch or leaf page. If some are damaged, it returns the readable ones along with
// an error.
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
		from, keySize, valueSize := uint32At(head, 0), uint32At(head, 4), uint64(0)
		if isLeaf {
			e.isBucket = from&bucketFlag != 0
			from = uint32At(head, 4)
			keySize = uint32At(head, 8)
			valueSize = uint32At(head, 12)
		} else {
			e.page = uint64At(head, 8)
		}

		from += uint64(at)
		if from+keySize+valueSize > uint64(len(page)) {
			err = fmt.Errorf("%w: an entry extends outside its page", ErrDamaged)
			continue
		}
		e.key = page[from : from+keySize]
		e.value = page[from+keySize : from+keySize+valueSize]
		all = append(all, e)
	}
	return all, isLeaf, err
}

// treeReader walks the pages of a bucket, and calls visit for each key and value in key order.
type treeReader struct {
	*pageFile
	visit func(e *element) error
	// onDamage is called for each damaged part of the tree. Keys from low up to high may be missing there. A nil high
	// means that the range has no upper limit.
	onDamage func(low, high []byte, err error) error
}

// maxDepth is deeper than any valid tree. It stops the endless recursion that a damaged page causes by pointing to one
// of its ancestors.
const maxDepth = 32

// read walks the subtree that starts at page id. Its keys are expected to lie between low and high.
func (t *treeReader) read(id uint64, low, high []byte, depth int) error {
	page, err := t.page(id)
	if err == nil && (depth > maxDepth || id >= t.end) {
		err = fmt.Errorf("%w: unexpected reference to page %d", ErrDamaged, id)
	}
	if err != nil {
		return t.onDamage(low, high, err)
	}
	return t.readPage(page, low, high, depth)
}

func (t *treeReader) readPage(page, low, high []byte, depth int) error {
	all, isLeaf, err := elements(page)
	if err == nil && !areInOrder(all, low, high) {
		err = fmt.Errorf("%w: a page's keys are out of order", ErrDamaged)
	}
	if err != nil {
		if err := t.onDamage(low, high, err); err != nil {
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

// areInOrder reports whether the elements' keys are strictly increasing and lie in [low, high). A nil high means that
// there is no upper limit.
func areInOrder(all []element, low, high []byte) bool {
	for i := range all {
		key := all[i].key
		tooLow := bytes.Compare(key, low) < 0 || (i > 0 && bytes.Equal(key, low))
		tooHigh := high != nil && bytes.Compare(key, high) >= 0
		if tooLow || tooHigh {
			return false
		}
		low = key
	}
	return true
}

// bucket finds the top-level bucket with the given name and walks its tree.
func (t *treeReader) bucket(name []byte) error {
	found := false
	root := treeReader{pageFile: t.pageFile, onDamage: t.onDamage, visit: func(e *element) error {
		if string(e.key) != string(name) {
			return nil
		}
		found = true

		const headerSize = 16
		switch {
		case !e.isBucket || len(e.value) < headerSize:
			return t.onDamage(nil, nil, fmt.Errorf("%w: invalid bucket %s", ErrDamaged, name))
		case uint64At(e.value, 0) != 0:
			return t.read(uint64At(e.value, 0), nil, nil, 0)
		case len(e.value) < headerSize+pageHeaderSize:
			return t.onDamage(nil, nil, fmt.Errorf("%w: invalid bucket %s", ErrDamaged, name))
		}
		return t.readPage(e.value[headerSize:], nil, nil, 0) // bbolt stores a small bucket inline, in its parent's page
	}}

	err := root.read(t.root, nil, nil, 0)
	if err == nil && !found {
		err = t.onDamage(nil, nil, fmt.Errorf("%w: the bucket %s is missing", ErrDamaged, name))
	}
	return err
}

// check walks the tree of every bucket, and returns an error if a page is damaged. It does not verify the checksums of
// the stored records.
func (p *pageFile) check() error {
	t := treeReader{pageFile: p, onDamage: func(_, _ []byte, err error) error { return err }, visit: func(e *element) error {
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

// lockPages opens and locks a database file for reading its raw pages. It returns bbolt's ErrTimeout if a server has
// the file open, because the server could change pages while we read them.
func lockPages(path string) (p *pageFile, unlock func(), err error) {
	f, err := os.Open(path) // #nosec G304 -- the caller chooses the directory
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}

	// Open the file with bbolt only to take its lock. Ignore errors other than a timeout: if the file is too damaged to
	// open, no server can have it open either.
	var db *bbolt.DB
	err = catchPanics(func() (err error) {
		db, err = bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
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
