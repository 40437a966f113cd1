package feed

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// pacer limits how many documents are written per second.
type pacer struct {
	rate float64 // documents per second; 0: no limit

	mu sync.Mutex // guards the fields below
	// live is charged only for writes to the index that serves searches. all is charged for every write, including
	// those that fill a replacement index during a rebuild.
	live, all tokenBucket
}

// tokenBucket has a token for each document that may be sent now. Its capacity is one second's worth of tokens, or one
// token if that is more.
type tokenBucket struct {
	tokens     float64   // negative after a batch that took more tokens than there were
	refilledAt time.Time // when tokens were last added
}

// newPacer returns a pacer whose buckets start empty, so that a program cannot exceed the rate by restarting often.
func newPacer(rate float64) *pacer {
	empty := tokenBucket{refilledAt: time.Now()}
	return &pacer{rate: rate, live: empty, all: empty}
}

// wait blocks until n documents may be sent, and reports whether it had to block.
func (p *pacer) wait(ctx context.Context, isLive *atomic.Bool, n int) (waited bool, err error) {
	for ; p.rate > 0; waited = true {
		d := p.take(isLive.Load(), float64(n))
		if d == 0 {
			break
		}
		// Sleep in short steps, because the wait may get shorter. That happens when a rebuilt index starts to serve
		// searches, which gives it a larger share of the rate limit.
		if err := pause.For(ctx, min(d, 50*time.Millisecond)); err != nil {
			return true, err
		}
	}
	return waited, ctx.Err()
}

// take reserves tokens for n documents and returns 0, or returns how long to wait before trying again.
func (p *pacer) take(isLive bool, n float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	now, capacity := time.Now(), max(1, p.rate)
	for _, b := range []*tokenBucket{&p.live, &p.all} {
		b.tokens = min(capacity, b.tokens+p.rate*now.Sub(b.refilledAt).Seconds())
		b.refilledAt = now
	}

	from := &p.all
	if isLive {
		// Give the index that serves searches its own tokens. Otherwise a rebuild could use them up and delay it.
		from = &p.live
	}
	if missing := min(n, capacity) - from.tokens; missing > 1e-6 { // the threshold allows for rounding errors
		return time.Duration(missing/p.rate*float64(time.Second)) + time.Microsecond
	}

	if isLive {
		p.live.tokens -= n
	}
	// Charge every write to the shared bucket, so that a rebuild of the index gets only what is left over. Say the
	// limit is 100 documents per second, and the index in use takes 30. The rebuild then gets 70.
	p.all.tokens -= n
	return 0
}
