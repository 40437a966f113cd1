package guard

import (
	"fmt"
	"sync/atomic"
)

// Seal holds the fingerprint that a state had when it was first shared. It shows any later change, whether Evolve, a
// decision or a caller has made it. Only a state that cannot be copied has one, and a nil Seal does nothing.
type Seal struct {
	purity *Purity
	stream string
	sum    atomic.Uint64 // open, tooLarge, or an odd number
}

const (
	open     = 0 // the state has not been shared
	tooLarge = 2 // the state is not checked, because each use would take too long
)

// maxSealedValues limits the work for few but large elements, such as long strings.
const maxSealedValues = 20 * MaxCopied

// NewSeal returns the seal for a new state of a stream, or nil if it needs none. g may be nil.
func (g *Guard) NewSeal(stream string) *Seal {
	if g.Purity() == nil || g.purity.isStrict || g.copies {
		return nil
	}
	return &Seal{purity: g.purity, stream: stream}
}

// close takes the fingerprint of a state that is about to be shared, unless it has been shared before.
func (s *Seal) close(state any) {
	if s != nil && s.sum.Load() == open {
		s.Check(state)
	}
}

// CheckIfShared is like Check, but leaves a state alone that nobody has got, so that it can still get further events.
func (s *Seal) CheckIfShared(state any) {
	if s != nil && s.sum.Load() != open {
		s.Check(state)
	}
}

// Check breaks the Purity if the state has changed since it was first shared. From now on, it counts as shared.
func (s *Seal) Check(state any) {
	if s == nil || s.sum.Load() == tooLarge || s.purity.IsBroken() {
		return
	}
	s.purity.lockStream(s.stream)
	defer s.purity.unlockStream(s.stream)

	f := fingerprint{limit: maxSealedValues, maxElements: MaxCopied, skipsServices: true}.of(state)
	sum := f.sum | 1
	if f.isOverLimit() {
		sum = tooLarge
	}

	if before := s.sum.Swap(sum); before != open && before != sum {
		s.purity.record(fmt.Errorf("%s, a decision or a caller has changed a cached state of type %T in place: "+
			"set Clone in the config to a function that returns a deep copy", s.purity.name, state))
	}
}
