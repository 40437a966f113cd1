package messages

import "hash/maphash"

// Names interns recently decoded stream names and event types, which saves allocations because consecutive events
// usually share them. It holds up to 256 names of up to 128 bytes. The zero value is ready to use, and a nil *Names
// interns nothing. It is not safe for concurrent use.
type Names struct {
	seed  maphash.Seed
	slots []string // the hash table of interned names; allocated on first use
	// recent holds the last few names that were looked up in the hash table. The next event usually repeats a recent
	// stream name and event type, so we compare these names first, which is faster than hashing.
	recent     [4]string
	nextRecent uint8 // selects the element of recent to overwrite next
}

// These constants size the Names cache. A name's hash selects one of nameSets buckets, each of which holds nameWays
// names. If a bucket held only one, two frequently used names in the same bucket would keep evicting each other.
const (
	nameSets   = 64
	nameWays   = 4
	nameLength = 128 // longer names are not interned
)

// String returns b as a string that does not share memory with b.
func (n *Names) String(b []byte) string {
	if n == nil || len(b) > nameLength || len(b) == 0 {
		return string(b)
	}

	for i := range n.recent {
		if n.recent[i] == string(b) {
			return n.recent[i]
		}
	}

	name := n.find(b)
	n.recent[n.nextRecent%uint8(len(n.recent))] = name
	n.nextRecent++
	return name
}

// find looks up the name b in the hash table and returns the interned string. It adds the name if it is missing.
func (n *Names) find(b []byte) string {
	if n.slots == nil {
		n.seed = maphash.MakeSeed()
		n.slots = make([]string, nameSets*nameWays)
	}

	first := maphash.Bytes(n.seed, b) % nameSets * nameWays
	set := n.slots[first : first+nameWays]
	for _, name := range set {
		if name == string(b) {
			return name
		}
	}

	copy(set[1:], set) // makes space at the front of this hash bucket by evicting its oldest name
	set[0] = string(b)
	return set[0]
}
