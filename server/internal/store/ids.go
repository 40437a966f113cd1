package store

import (
	"hash/maphash"

	"github.com/google/uuid"
)

// EventRef is the stream and the number of an event.
type EventRef struct {
	Stream string
	Number int64
}

// IDs is a cache of recently written event IDs. It maps each ID to the stream and number of its first use. As on a real
// server, its size is limited and the oldest IDs are evicted first. Only the writer uses it.
//
// Every new event is looked up here, among some 100,000 IDs, which do not fit into the CPU cache. A map would need
// several memory accesses per lookup. So IDs keeps its entries in a ring buffer, and indexes them in a hash table whose
// buckets are one cache line each. Most lookups need only one bucket to see that an ID is new. Evicted IDs stay in the
// table until their slots are reused.
type IDs struct {
	limit, size int
	seed        maphash.Seed // random, so that clients cannot choose IDs that collide

	ring        []idEntry // sequence number n is at index n % len(ring); the length is a power of two
	oldest, end uint32    // the cached entries have the sequence numbers in [oldest, end)

	buckets    []bucket // the hash table, with one bucket for every four entries of the ring
	prefetched uint64   // stores what Prefetch loads, so that the compiler does not optimize the load away

	// missed is the last ID that Find did not find. That ID is usually added next, and Add can then skip the lookup.
	missed struct {
		id   uuid.UUID
		hash uint32 // the hash of id, or 0 if no ID is remembered here
	}
}

// bucket is one cache line of the hash table of event IDs. An ID whose bucket is full goes into the next bucket that
// has a free slot.
type bucket struct {
	slots [7]uint64 // each is 0, or packs an ID's hash and sequence number; evicting the ID frees the slot
	// overflow identifies the newest ID that went into a later bucket because this one was full. While that ID is
	// cached, lookups must also search the next bucket. IDs are evicted oldest first, so tracking the newest is enough.
	overflow uint64
}

type idEntry struct {
	id uuid.UUID
	EventRef
}

// idOverhead is the fixed part of a cache entry's size in bytes. An entry counts toward the cache's size limit with
// this amount plus twice the length of its stream name.
const idOverhead = 28

// IDsLimit is the limit of a real server, 8 MiB.
const IDsLimit = 8 << 20

// NewIDs returns an empty cache whose size is limited to limit bytes.
func NewIDs(limit int) *IDs {
	m := &IDs{limit: limit, seed: maphash.MakeSeed()}
	m.resize(64)
	return m
}

// Len returns the number of cached IDs.
func (m *IDs) Len() int { return int(m.end - m.oldest) }

// Prefetch loads the bucket of an ID into the CPU cache. Prefetching many IDs takes little longer than prefetching one,
// whereas each Find would wait for main memory.
func (m *IDs) Prefetch(id uuid.UUID) { m.prefetched = m.bucket(m.hash(id)).overflow }

// Find returns the stream and number of the first event that used an ID.
func (m *IDs) Find(id uuid.UUID) (EventRef, bool) {
	hash := m.hash(id)
	if r := m.lookup(id, hash); r != nil {
		return r.EventRef, true
	}
	m.missed.id = id
	m.missed.hash = hash
	return EventRef{}, false
}

// Add records the stream and number of an event, unless its ID is already cached.
func (m *IDs) Add(id uuid.UUID, p EventRef) {
	hash := m.missed.hash
	if hash == 0 || m.missed.id != id {
		hash = m.hash(id)
		if m.lookup(id, hash) != nil {
			return
		}
	}
	m.missed.hash = 0

	if m.Len() == len(m.ring) {
		m.resize(2 * len(m.ring))
	}
	*m.at(m.end) = idEntry{id, p}
	m.insert(slot(hash, m.end))
	m.end++
	m.size += cost(p)

	for m.size > m.limit {
		r := m.at(m.oldest)
		m.size -= cost(r.EventRef)
		*r = idEntry{}
		m.oldest++
	}
}

// Savepoint returns the current state, for RollbackTo.
func (m *IDs) Savepoint() uint32 { return m.end }

// RollbackTo removes the IDs that were added after a savepoint, because their events were not stored. It does not
// restore older IDs that were evicted in the meantime.
func (m *IDs) RollbackTo(mark uint32) {
	m.missed.hash = 0
	if m.end == mark {
		return
	}

	for m.end != mark && m.Len() > 0 {
		m.end--
		r := m.at(m.end)
		m.size -= cost(r.EventRef)
		*r = idEntry{}
	}
	m.resize(len(m.ring)) // rebuild the hash table without the removed IDs
}

// occupied is a bit that is set in every hash, so that 0 can stand for an empty slot.
const occupied = 1 << 31

func (m *IDs) hash(id uuid.UUID) uint32 { return uint32(maphash.Bytes(m.seed, id[:])) | occupied }

func slot(hash, sequence uint32) uint64 { return uint64(hash)<<32 | uint64(sequence) }

func (m *IDs) at(sequence uint32) *idEntry { return &m.ring[sequence&uint32(len(m.ring)-1)] }

func (m *IDs) bucket(i uint32) *bucket { return &m.buckets[i&uint32(len(m.buckets)-1)] }

// live reports whether a slot refers to an ID that is still cached. It allows for sequence numbers that wrap around.
func (m *IDs) live(slot uint64) bool { return slot != 0 && uint32(slot)-m.oldest < m.end-m.oldest }

// lookup returns the cache entry for id, or nil if there is none.
func (m *IDs) lookup(id uuid.UUID, hash uint32) *idEntry {
	for i := hash; ; i++ {
		b := m.bucket(i)
		for _, s := range &b.slots {
			if uint32(s>>32) == hash && m.live(s) {
				if r := m.at(uint32(s)); r.id == id {
					return r
				}
			}
		}
		if !m.live(b.overflow) {
			return nil
		}
	}
}

// insert adds the slot value s to the hash table. It uses the first free slot, starting at the bucket for s's hash.
func (m *IDs) insert(s uint64) {
	for i := uint32(s >> 32); ; i++ {
		b := m.bucket(i)
		for j := range b.slots {
			if !m.live(b.slots[j]) {
				b.slots[j] = s
				return
			}
		}
		b.overflow = s
	}
}

// resize rebuilds the ring and the hash table with capacity for n IDs. n must be a power of two.
func (m *IDs) resize(n int) {
	old := *m
	m.ring = make([]idEntry, n)
	m.buckets = make([]bucket, n/4)

	for sequence := m.oldest; sequence != m.end; sequence++ {
		*m.at(sequence) = *old.at(sequence)
	}

	for i := range old.buckets {
		for _, s := range &old.buckets[i].slots {
			if m.live(s) {
				m.insert(s)
			}
		}
	}
}

func cost(p EventRef) int { return idOverhead + 2*len(p.Stream) }
