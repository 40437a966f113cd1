package core

// Signal sends to c without blocking. A buffer of one value is enough, because a receiver that wakes up handles all
// pending work.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
