package guard

// bitmap is a set of addresses, with one bit for each word of 8 bytes. The zero value is empty.
type bitmap struct {
	pages map[uintptr]*bitmapPage // by their numbers

	// The next block is often in the same page as the previous one.
	recent       *bitmapPage
	recentNumber uintptr
}

const (
	bytesPerBit  = 8
	bitsPerCell  = 64
	cellsPerPage = 64
)

type bitmapPage [cellsPerPage]uint64

// add adds the memory of a block, or the address of a map. It returns true if the set had any of it, and can also do so
// for a neighbor within the same word.
func (m *bitmap) add(b block) (mayOverlap bool) {
	first := b.start() / bytesPerBit
	last := first
	if b.elem != nil {
		last = (b.end() - 1) / bytesPerBit
	}

	for first <= last {
		offset := first % bitsPerCell
		count := min(last-first+1, bitsPerCell-offset)
		mask := ^uint64(0) >> (bitsPerCell - count) << offset

		cell := m.cell(first / bitsPerCell)
		mayOverlap = mayOverlap || *cell&mask != 0
		*cell |= mask
		first += count
	}
	return mayOverlap
}

func (m *bitmap) cell(index uintptr) *uint64 {
	if number := index / cellsPerPage; m.recent == nil || number != m.recentNumber {
		m.recent = m.page(number)
		m.recentNumber = number
	}
	return &m.recent[index%cellsPerPage]
}

func (m *bitmap) page(number uintptr) *bitmapPage {
	if m.pages == nil {
		m.pages = make(map[uintptr]*bitmapPage)
	}

	page := m.pages[number]
	if page == nil {
		page = new(bitmapPage)
		m.pages[number] = page
	}
	return page
}
