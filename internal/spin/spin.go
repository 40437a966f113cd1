// Package spin locks mutexes that are held for a very short time.
package spin

import "sync"

// Lock locks mu. It tries this number of times before it waits. Waiting costs about a microsecond, because the
// goroutine is parked when others are ready to run.
func Lock(mu *sync.Mutex, tries int) {
	for range tries {
		if mu.TryLock() {
			return
		}
	}
	mu.Lock()
}
