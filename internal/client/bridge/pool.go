package bridge

import (
	"net/http"
	"slices"
	"sync"
)

// callsPerConnection is how many concurrent gRPC calls a node allows on one HTTP/2 connection. A proxy may allow fewer,
// which is harmless: net/http then opens extra connections.
const callsPerConnection = 100

// pool gives each connection its own http.Transport, so that a gRPC call waits for one dial at most. A connection
// carries only 100 calls at once, and a Transport dials one connection at a time. If 1,000 calls shared a Transport,
// 100 would get the first connection, and the other 900 would have to wait for further dials.
type pool struct {
	model *http.Transport

	mu   sync.Mutex
	free []*http.Transport // each transport appears once for every additional call that it has room for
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
