package messages

import "hash/maphash"

// Names interns recently decoded stream names and event types, which saves allocations because consecutive events
// usually share them. It holds up to 256 names of up to 128 bytes. The zero value is ready to use, and a nil *Names
// interns nothing. It is not safe for concurrent use.
type Names struct {
	seed  maphash.Seed
	slots []string
	// recent has the names that were used last. They are compared first, since that is faster than hashing. Mostly they
	// include the stream and the type of the next event.
	recent     [4]string
	nextRecent uint8 // index in recent for the next name
}

// slots consists of sets with nameWays slots each. The hash of a name selects the set, and the name can be in any slot
// of the set. With only one slot, two names with the same hash would replace each other for every event.
const (
	nameSets   = 64
	nameWays   = 4
	nameLength = 128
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

// find returns the name from its set. If it is not there, find adds it.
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
	copy(set[1:], set) // drops the oldest name
	set[0] = string(b)
	return set[0]
}
