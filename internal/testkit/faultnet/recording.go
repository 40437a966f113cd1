package faultnet

import (
	"cmp"
	"slices"
	"sync"
)

// Recording says where the frames of a run were.
type Recording []Stream

// Stream is one direction of a recorded connection.
type Stream struct {
	Conn       int
	Dir        Direction
	Boundaries []int64 // the offset of each frame, and the end of the last one
}

// Frames returns how many complete frames have passed.
func (s Stream) Frames() int { return len(s.Boundaries) - 1 }

// Places returns up to four places for every frame: the boundary before the frame, and places in its prefix, in its
// header and in its body. Small frames have fewer.
func (r Recording) Places() []Place {
	var places []Place
	for _, s := range r {
		for i := range s.Frames() {
			size := s.Boundaries[i+1] - s.Boundaries[i]
			inside := []int64{0, prefixSize / 2, prefixSize + headerSize/2, prefixSize + headerSize + (size-prefixSize-headerSize)/2}
			if size < prefixSize+headerSize+2 {
				inside = []int64{0, prefixSize / 2, prefixSize + (size-prefixSize-1)/2, size - 1}
			}
			for _, b := range slices.Compact(inside) {
				places = append(places, Place{Conn: s.Conn, Dir: s.Dir, Frame: i + 1, Byte: b})
			}
		}
	}
	return places
}

// recorder records the boundaries of all frames of a network.
type recorder struct {
	mu      sync.Mutex
	streams []*Stream
}

// stream returns nil if the recorder is nil. Then nothing is recorded.
func (r *recorder) stream(conn int, dir Direction) *recorded {
	if r == nil {
		return nil
	}
	s := &Stream{Conn: conn, Dir: dir, Boundaries: []int64{0}}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streams = append(r.streams, s)
	return &recorded{r, s}
}

type recorded struct {
	recorder *recorder
	stream   *Stream
}

// addBoundary records the end of a frame.
func (r *recorded) addBoundary(offset int64) {
	if r == nil {
		return
	}
	r.recorder.mu.Lock()
	defer r.recorder.mu.Unlock()
	r.stream.Boundaries = append(r.stream.Boundaries, offset)
}

func (r *recorder) recording() Recording {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := make(Recording, len(r.streams))
	for i, s := range r.streams {
		rec[i] = *s
		rec[i].Boundaries = slices.Clone(s.Boundaries)
	}
	slices.SortFunc(rec, func(a, b Stream) int {
		return cmp.Or(cmp.Compare(a.Conn, b.Conn), cmp.Compare(a.Dir, b.Dir))
	})
	return rec
}
