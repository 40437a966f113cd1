package main

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// delay is how long the proxy holds data, in each direction.
const delay = time.Millisecond

// proxy forwards connections with a delay that does not limit their bandwidth, and counts their round trips.
type proxy struct {
	listener   net.Listener
	roundTrips atomic.Int64 // how often a client has sent data for the first time since the last reply
	running    sync.WaitGroup
}

func startProxy(ctx context.Context, target string) (*proxy, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{listener: l}
	ctx, cancel := context.WithCancel(ctx)
	p.running.Go(func() {
		defer cancel()
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { p.serve(ctx, client, target) })
		}
	})
	return p, nil
}

func (p *proxy) close() error {
	defer p.running.Wait()
	return p.listener.Close()
}

func (p *proxy) serve(ctx context.Context, client net.Conn, target string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = client.Close() })
	server, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	var isWaiting atomic.Bool // for a reply
	p.running.Go(func() {
		defer cancel()
		p.forward(client, server, func() {}, func() { isWaiting.Store(false) })
	})
	p.forward(server, client, func() {
		if !isWaiting.Swap(true) {
			p.roundTrips.Add(1)
		}
	}, func() {})
}

// forward copies until from ends. It calls onRead after each read, and onWrite before each write.
func (p *proxy) forward(to, from net.Conn, onRead, onWrite func()) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1024)
	p.running.Go(func() {
		defer close(packets)
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			onRead()
			packets <- packet{bytes.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	})
	for next := range packets {
		sleepUntil(next.due)
		onWrite()
		_, _ = to.Write(next.data) // after an error, the read in the other direction fails too
	}
}
