// Package wake wakes a goroutine that waits on a channel of capacity 1.
package wake

// Up sends to ch without blocking. If a signal is already pending, it drops the new one. That is safe if the woken
// goroutine checks its whole condition again.
func Up(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
