package saga

import (
	"slices"
	"time"
)

// instant is a time in Unix milliseconds, which is as exact as the times of all servers are.
type instant int64

const never instant = 0

func now() instant { return instantOf(time.Now()) }

func instantOf(t time.Time) instant { return instant(t.UnixMilli()) }

// firstInstantAfter returns the first instant at which a clock is sure to have passed due, or never if due is zero.
func firstInstantAfter(due time.Time) instant {
	if due.IsZero() {
		return never
	}
	return instantOf(due) + 1
}

func (i instant) add(d time.Duration) instant { return i + instant(d.Milliseconds()) }

// alarm is a time for a key.
type alarm struct {
	key string
	at  instant
}

// alarms is a heap with the earliest alarm first.
type alarms []alarm

func (h *alarms) Len() int           { return len(*h) }
func (h *alarms) Less(i, j int) bool { return (*h)[i].at < (*h)[j].at }
func (h *alarms) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *alarms) Push(a any)         { *h = append(*h, a.(alarm)) }

func (h *alarms) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return a
}
