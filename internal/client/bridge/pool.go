package bridge

import (
	"net/http"
	"slices"
	"sync"
)

// callsPerConnection is the limit of nodes. If a proxy has a lower one, a transport opens further connections itself.
const callsPerConnection = 100

// pool gives each connection its own http.Transport, so that a call waits for one dial at most. In a shared transport, each new
// connection wakes all waiting calls, and those that find it full start over.
type pool struct {
	model *http.Transport

	mu   sync.Mutex
	free []*http.Transport // has a transport once for each call that it has room for
}

// take returns a transport with room for a call. The caller must put it back.
func (p *pool) take() *http.Transport {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) == 0 {
		p.free = slices.Repeat([]*http.Transport{p.model.Clone()}, callsPerConnection)
	}
	t := p.free[len(p.free)-1]
	p.free = p.free[:len(p.free)-1]
	return t
}

func (p *pool) put(t *http.Transport) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free = append(p.free, t)
}
