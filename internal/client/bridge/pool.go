package bridge

import (
	"net/http"
	"slices"
	"sync"
)

// callsPerConnection is how many concurrent calls a node allows on one connection. If a proxy allows fewer, a transport
// opens further connections itself.
const callsPerConnection = 100

// pool gives each connection its own http.Transport, so that a call waits for one dial at most. In a shared transport,
// each new connection wakes all waiting calls, and those that find it full start over.
type pool struct {
	model *http.Transport

	mu   sync.Mutex
	free []*http.Transport // one entry for each free call slot, so a transport can appear many times
}

// take reserves capacity for one call, and returns the transport that has it. The caller must return it with put.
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
