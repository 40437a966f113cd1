package chaos_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// clientLink is the network and the name server of the clients under test. Set its speeds before the first dial.
type clientLink struct {
	distance             faultnet.Distance
	lookupTime, dialTime time.Duration
	bytesPerSecond       int // of each connection, towards the client; 0 for no limit

	isDown, isDNSDown atomic.Bool
	records           sync.Map // the keys are the HTTP addresses that DNS has
	conns             sync.Map // the keys are the connections
}

// answerAfter waits like a step of connecting, which then fails if its service is down.
func answerAfter(ctx context.Context, d time.Duration, isDown *atomic.Bool) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if isDown.Load() {
		return errors.New("unreachable on purpose")
	}
	return nil
}

// lookUpHost finds nothing. The nodes differ in their ports, which only SRV records have.
func (l *clientLink) lookUpHost(ctx context.Context, _ string) ([]string, error) {
	return nil, answerAfter(ctx, l.lookupTime, &l.isDNSDown)
}

func (l *clientLink) lookUpSRV(ctx context.Context, _ string) ([]*net.SRV, error) {
	if err := answerAfter(ctx, l.lookupTime, &l.isDNSDown); err != nil {
		return nil, err
	}
	var records []*net.SRV
	for key := range l.records.Range {
		addr := netip.MustParseAddrPort(key.(string))
		records = append(records, &net.SRV{Target: addr.Addr().String(), Port: addr.Port()})
	}
	return records, nil
}

func (l *clientLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if err := answerAfter(ctx, l.dialTime, &l.isDown); err != nil {
		return nil, err
	}
	c, err := l.distance.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.conns.Store(c, nil)
	if l.bytesPerSecond > 0 {
		return throttledConn{c, l.bytesPerSecond}, nil
	}
	return c, nil
}

// cut closes all connections.
func (l *clientLink) cut() {
	for c := range l.conns.Range {
		_ = c.(net.Conn).Close() // the client may have closed it
	}
}

// throttledConn receives at a limited rate, in steps of at most 100 ms.
type throttledConn struct {
	net.Conn
	bytesPerSecond int
}

func (c throttledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), c.bytesPerSecond/10)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(c.bytesPerSecond))
	return n, err
}

// reusingNetwork gives some listeners another address than they ask for.
type reusingNetwork struct {
	eventstoretest.Network
	instead map[string]string
}

// Listen implements eventstoretest.Network.
func (n reusingNetwork) Listen(network, addr string) (net.Listener, error) {
	if reused, ok := n.instead[addr]; ok {
		addr = reused
	}
	return n.Network.Listen(network, addr)
}
