package faultnet

import (
	"bytes"
	"sync"
)

// SendBuffer has the bytes that a client has written to a connection with HTTP/2, and that are not sent yet. The zero
// value is ready to use.
//
// Package net/http holds a mutex while it writes, and virtual time stops while another goroutine waits for that mutex.
// So a Write that waited for the end of a fault would never return.
type SendBuffer struct {
	mu      sync.Mutex // guards the fields below
	isHTTP2 bool
	waiting []byte
	sending bool  // a goroutine sends waiting
	err     error // of the first send that has failed
}

// Write passes b to send. If the connection has HTTP/2, a goroutine does that, and a later Write returns the error. The
// goroutine ends when the buffer is empty or send fails.
func (s *SendBuffer) Write(b []byte, send func([]byte) (int, error)) (int, error) {
	s.mu.Lock()
	if s.isHTTP2 = s.isHTTP2 || bytes.HasPrefix(b, []byte(preface)); !s.isHTTP2 {
		s.mu.Unlock()
		return send(b)
	}
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	s.waiting = append(s.waiting, b...)
	if !s.sending {
		s.sending = true
		go s.sendAll(send)
	}
	return len(b), nil
}

func (s *SendBuffer) sendAll(send func([]byte) (int, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.waiting) > 0 && s.err == nil {
		b := s.waiting
		s.waiting = nil
		s.mu.Unlock()
		_, err := send(b)
		s.mu.Lock()
		s.err = err
	}
	s.sending = false
}
