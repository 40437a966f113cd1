package groups

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
)

// These constants come from EventStoreDB's variant of the xxHash algorithm.
const (
	initialState uint32 = 0x63c6942c // EventStoreDB's hash seed, 0xc58f1a7b, plus prime1
	prime1       uint32 = 2654435761
	prime2       uint32 = 2246822519
	prime3       uint32 = 3266489917
	prime4       uint32 = 668265263
	prime5       uint32 = 374761393
)

// hash hashes a stream name exactly as EventStoreDB does, so that the Pinned strategy picks the same buckets.
func hash(name string) uint32 {
	// EventStoreDB hashes the UTF-16 encoding of the name, so convert it first.
	var scratch [256]byte
	b := scratch[:0]
	for _, r := range name {
		if r1, r2 := utf16.EncodeRune(r); r > 0xFFFF {
			b = binary.LittleEndian.AppendUint16(b, uint16(r1))
			b = binary.LittleEndian.AppendUint16(b, uint16(r2))
		} else {
			b = binary.LittleEndian.AppendUint16(b, uint16(r))
		}
	}

	size := uint32(len(b))
	if size < 16 {
		return hashShort(b, size)
	}

	var lanes [4]uint32
	lanes[0] = initialState
	lanes[1] = lanes[0]*prime2 + size
	lanes[2] = lanes[1] * prime3
	lanes[3] = lanes[2] * prime4

	word := func(b []byte, lane int) uint32 { return binary.LittleEndian.Uint32(b[4*lane:]) }
	for rest := b; len(rest) > 16; rest = rest[16:] {
		for i, shift := range [4]int{13, 11, 17, 19} {
			lanes[i] = (lanes[i]+bits.RotateLeft32(lanes[i], shift))*prime1 + word(rest, i)
		}
	}
	last := b[len(b)-16:]
	for i, shift := range [4]int{17, 19, 13, 11} {
		lanes[i] = ((lanes[i]+bits.RotateLeft32(lanes[i], shift))*prime1 + word(last, i)) * prime2
	}
	for i, shift := range [4]int{11, 17, 19, 13} {
		lanes[i] = (lanes[i] + bits.RotateLeft32(lanes[i], shift)) * prime3
	}

	h := lanes[0] + bits.RotateLeft32(lanes[1], 3) + bits.RotateLeft32(lanes[2], 6) + bits.RotateLeft32(lanes[3], 9)
	h ^= h >> 11
	h += (prime4 + size) * prime1
	h ^= h >> 15
	h *= prime2
	return h ^ h>>13
}

func hashShort(b []byte, size uint32) uint32 {
	h, index := prime5, initialState
	for ; len(b) > 4; b = b[4:] {
		h += binary.LittleEndian.Uint32(b) + index
		index++
		h += bits.RotateLeft32(h, 17) * prime4
		h *= prime1
	}
	for _, c := range b {
		h += uint32(c) + index
		index++
		h *= prime1
	}

	h += size
	h ^= h >> 15
	h *= prime2
	h ^= h >> 13
	h *= prime3
	return h ^ h>>16
}
