package consumer

// MaxPiece is the largest length of a piece. The first piece has the length MinPiece, and each further one twice the
// length of the piece before it. So a Memory that copies little uses little memory.
const (
	MaxPiece = 64 << 10
	MinPiece = 512
)

// Memory copies byte slices that are valid for a short time only, such as the body of a frame. Many copies share a
// piece of memory. The garbage collector frees a piece when none of its copies is used any more. The zero value is
// ready to use. A Memory is for one goroutine at a time, but the copies can be read by any.
type Memory struct{ piece []byte }

// Copy returns a copy of b. A large copy gets its own memory.
func (m *Memory) Copy(b []byte) []byte {
	if len(b) == 0 {
		if b == nil {
			return nil
		}
		return []byte{} // refers neither to b nor to a piece
	}
	if len(b) > MaxPiece/4 {
		return append([]byte(nil), b...)
	}
	if cap(m.piece)-len(m.piece) < len(b) {
		m.piece = make([]byte, 0, min(max(MinPiece, 2*cap(m.piece), 4*len(b)), MaxPiece))
	}
	start := len(m.piece)
	m.piece = append(m.piece, b...)
	return m.piece[start:len(m.piece):len(m.piece)]
}
