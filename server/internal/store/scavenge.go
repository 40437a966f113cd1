package store

// scavenged is the result of scavenging a Memory store, waiting to be applied. It holds copies of the log and of each
// affected stream, without the removed records.
type scavenged struct {
	lists []replacement
	at    int64
}

// replacement pairs a list of records (the log or one stream) with the scavenged copy that will replace its content.
type replacement struct {
	list    *list
	content *entries
	first   int // the index of the first record that the scavenge has not examined
}

// listsPerStep is how many streams one call of Apply switches to their scavenged copies. Writes wait meanwhile.
const listsPerStep = 256

// Scavenge implements Store.
func (m *Memory) Scavenge(drop func(*Record) (bool, error)) (Scavenged, error) {
	log := m.log.upTo(m.Tip().Commit)
	found := scavengeScan{moved: make(map[*Record]*Record), streams: make(map[*stream]struct{})}

	kept := make([]*Record, 0, log.n)
	block := make([]*Record, 0, slabSize)
	for i := range log.n {
		block = append(block, log.at(i))
		if len(block) < slabSize && i < log.n-1 {
			continue
		}
		var err error
		if kept, err = found.filterSlab(m, block, kept, drop); err != nil {
			return nil, err
		}
		block = block[:0]
	}

	s := &scavenged{}
	if len(found.moved) == 0 {
		return s, nil
	}

	s.at = log.at(log.n - 1).Commit
	replaced := &entries{scavenged: s.at}
	for _, r := range kept {
		replaced = replaced.withRecord(r)
	}
	s.lists = append(s.lists, replacement{&m.log, replaced, log.n})

	for stream := range found.streams {
		events := stream.events.upTo(s.at)
		s.lists = append(s.lists, replacement{&stream.events, found.survivors(events, s.at), events.n})
	}
	return s, nil
}

// Compact implements Store. The garbage collector does the work.
func (m *Memory) Compact(<-chan struct{}) error { return nil }

// ScavengedTo implements Store. The log is the first list that Apply replaces.
func (m *Memory) ScavengedTo() int64 {
	_, scavenged := m.log.all()
	return scavenged
}

// scavengeScan tracks which records an in-memory scavenge removes or copies, and which streams are affected.
type scavengeScan struct {
	moved   map[*Record]*Record // maps a record to its copy, or to nil if the record is removed
	streams map[*stream]struct{}
}

// filterSlab calls drop for each record of one slab, and appends the records that stay to kept.
func (s *scavengeScan) filterSlab(m *Memory, records, kept []*Record, drop func(*Record) (bool, error)) ([]*Record, error) {
	first, size := len(kept), 0
	for _, r := range records {
		gone, err := drop(r)
		switch {
		case err != nil:
			return nil, err
		case gone:
			s.moved[r] = nil
		default:
			kept = append(kept, r)
			size += len(r.Encoded)
		}
	}
	if len(kept)-first == len(records) {
		return kept, nil
	}

	for _, r := range records {
		if r.Kind == Event {
			s.streams[m.find(r.Stream)] = struct{}{}
		}
	}

	// Copy the surviving records. Otherwise they would keep the whole slab in memory, including the removed records.
	copies := make([]Record, len(kept)-first)
	encoded := make([]byte, 0, size)
	for i, r := range kept[first:] {
		copies[i] = *r
		encoded = append(encoded, r.Encoded...)
		if n := len(r.Encoded); n > 0 {
			copies[i].Encoded = encoded[len(encoded)-n : len(encoded) : len(encoded)]
		}
		s.moved[r] = &copies[i]
		kept[first+i] = &copies[i]
	}
	return kept, nil
}

// survivors returns a stream's events without those that the scavenge removes. Where the scavenge has copied an event
// to new memory, the result points to the copy.
func (s *scavengeScan) survivors(events records, at int64) *entries {
	kept := &entries{scavenged: at}
	for i := range events.n {
		r := events.at(i)
		to, isMoved := s.moved[r]
		switch {
		case !isMoved:
			kept = kept.withRecord(r)
		case to != nil:
			kept = kept.withRecord(to)
		}
	}
	return kept
}

// Apply implements Scavenged. Records that were added after the scavenge began stay.
func (s *scavenged) Apply() (more bool, err error) {
	n := min(listsPerStep, len(s.lists))
	for _, l := range s.lists[:n] {
		all, _ := l.list.all()
		e := l.content
		for i := l.first; i < all.n; i++ {
			e = e.withRecord(all.at(i))
		}
		l.list.entries.Store(e)
	}

	s.lists = s.lists[n:]
	return len(s.lists) > 0, nil
}
