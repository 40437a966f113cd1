package feed

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// pacer limits how many documents the index gets in a second. The live generation can use the whole limit, and the one
// that is built gets what is left.
type pacer struct {
	rate float64 // documents per second; 0: no limit

	mu        sync.Mutex // guards the fields below
	live, all budget     // for documents of the live generation, and for those of both
}

// budget is how many documents may be sent now. It grows with the time, up to those of one second.
type budget struct {
	left float64 // negative while the documents that were sent last have used more than there was
	at   time.Time
}

// newPacer returns a pacer without a budget, so that a program that restarts all the time keeps to the limit too.
func newPacer(rate float64) *pacer {
	empty := budget{at: time.Now()}
	return &pacer{rate: rate, live: empty, all: empty}
}

// wait waits until n documents may be sent, and reports whether that has taken time.
func (p *pacer) wait(ctx context.Context, isLive *atomic.Bool, n int) (waited bool, err error) {
	for ; p.rate > 0; waited = true {
		d := p.take(isLive.Load(), float64(n))
		if d == 0 {
			break
		}
		if err := pause.For(ctx, min(d, 50*time.Millisecond)); err != nil { // because isLive can change
			return true, err
		}
	}
	return waited, ctx.Err()
}

// take takes n documents from the budget, or returns how long to wait before the next attempt.
func (p *pacer) take(isLive bool, n float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, most := time.Now(), max(1, p.rate)
	for _, b := range []*budget{&p.live, &p.all} {
		b.left, b.at = min(most, b.left+p.rate*now.Sub(b.at).Seconds()), now
	}
	from := &p.all
	if isLive {
		from = &p.live
	}
	if missing := min(n, most) - from.left; missing > 1e-6 { // less is a rounding error
		return time.Duration(missing/p.rate*float64(time.Second)) + time.Microsecond
	}
	if isLive {
		p.live.left -= n
	}
	p.all.left -= n
	return 0
}
