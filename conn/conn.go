// Package conn is one connection from a client to an EventStore server. It opens the connection, sends and receives
// heartbeats, writes requests, and passes each reply to the Waiter of its request. A connection that has ended is never
// opened again: every Waiter gets the error, and the owner of the connection dials a new one.
//
// It speaks the TCP protocol. For a gRPC target, the client gives it a pipe whose other end translates the frames.
//
// # Goroutines
//
// Each connection has three goroutines, which end with it:
//
//	readLoop   reads frames and calls the waiters. It never waits for anything but the socket
//	writeLoop  writes the queued requests. Only Flush also writes, when the write loop is idle
//	clockLoop  sends heartbeats, and ends calls whose timeout is over
//
// # States
//
//	dialling -> live   Dial has connected and identified the client, and returns the connection
//	dialling -> ended  Dial returns an error
//	live     -> ended  the first of: an error of the socket; bytes that are not a frame; a BadRequest without a
//	                   correlation id; a heartbeat without a reply; a server that does not read; Close
//
// Only the method end ends a connection, and it keeps the first cause. From then on Call, Open and Send return the
// cause. Then the read loop calls End of each waiter, and at last the channel Done is closed.
package conn

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

var (
	// ErrLost is wrapped by the error of every connection that ended without Close.
	ErrLost = errors.New("connection lost")
	// ErrClosed is the error of a connection after Close.
	ErrClosed = errors.New("connection closed")
	// ErrTimeout says that a request got no reply within Config.Timeout.
	ErrTimeout = errors.New("timeout: no reply from the server")
	// ErrAnswerTooLarge says that the reply to a request is larger than a frame may be. The connection ends. Only the
	// request with this reply gets ErrAnswerTooLarge, and all others get ErrLost.
	ErrAnswerTooLarge = errors.New("the reply is larger than 64 MiB")
	// ErrHeartbeatTimeout says that the server sent nothing, not even the reply to a heartbeat.
	ErrHeartbeatTimeout = errors.New("the server did not reply to a heartbeat")
	// ErrRefused says that dialling the address again is useless. The port speaks HTTP, only one side uses TLS, or the
	// certificate of the server is not accepted.
	ErrRefused = errors.New("wrong port or TLS setting")
)

// Config has the address to dial and the timeouts. All durations must be positive.
type Config struct {
	Addr    string                                                            // host:port
	Dial    func(ctx context.Context, network, addr string) (net.Conn, error) // optional: replaces net.Dialer
	TLS     *tls.Config                                                       // optional: nil connects without TLS
	Name    string                                                            // the server shows it in its statistics
	Timeout time.Duration                                                     // for a reply, and for each step of Dial

	HeartbeatInterval time.Duration // a heartbeat is sent when nothing was received for this time
	HeartbeatTimeout  time.Duration // for the reply to a heartbeat
	Logger            *slog.Logger  // optional

	// OnHeartbeat is called with the time between a heartbeat and its reply. OnLate is called for a frame that arrives
	// when its request has ended. Both run on goroutines of the connection and must not wait.
	OnHeartbeat func(roundTrip time.Duration)
	OnLate      func(command messages.Command, size int)
}

// Conn is a connection to a server. All methods are safe for concurrent use.
type Conn struct {
	cfg       Config
	nc        net.Conn
	direct    *direct // for Flush; nil when writing without waiting is not possible
	log       *slog.Logger
	numbers32 bool // the server does not know IdentifyClient; see Numbers32

	epoch time.Time // all times below are durations since epoch

	lastRead   atomic.Int64  // when the last byte arrived
	readTurns  atomic.Uint64 // odd while the read loop waits for the socket, even while it handles frames
	lateFrames atomic.Int64  // frames whose request had ended

	written          atomic.Int64          // how many of the bytes that outbox.total counts are written
	writeStarted     atomic.Int64          // when the present write began; 0 when there is none
	lastChunk        atomic.Int64          // when a write of a whole writeChunk last ended
	heartbeatWritten atomic.Int64          // when a HeartbeatRequest was last written
	writeErr         atomic.Pointer[error] // of the write that has failed

	sent, received  atomic.Int64 // bytes
	heartbeatQueued atomic.Int64 // when the last heartbeat was queued; 0 after its reply
	roundTrip       atomic.Int64 // of the last heartbeat, or of IdentifyClient before the first one

	stop       chan struct{} // closed by end
	done       chan struct{} // closed when the three goroutines have returned
	goroutines sync.WaitGroup

	mu    sync.Mutex // guards the fields below; never held while waiting or calling a waiter
	cause error      // why the connection ended; nil while it is live
	table table
	out   outbox
}

// Dial connects to cfg.Addr and identifies the client. Connecting, the TLS handshake and identification may each take
// up to cfg.Timeout. Dial returns early when ctx ends.
func Dial(ctx context.Context, cfg Config) (*Conn, error) {
	nc, err := connect(ctx, cfg)
	if err != nil {
		return nil, &dialError{cfg.Addr, err}
	}
	c := &Conn{
		cfg:    cfg,
		nc:     nc,
		direct: newDirect(nc),
		log:    cfg.Logger,
		epoch:  time.Now().Add(-time.Nanosecond), // so that no time since then is 0
		stop:   make(chan struct{}),
		done:   make(chan struct{}),
	}
	c.table = newTable()
	c.out.wake = make(chan struct{}, 1)
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	if _, err := rand.Read(c.table.prefix[:]); err != nil {
		_ = nc.Close()
		return nil, fmt.Errorf("make correlation ids: %w", err)
	}
	c.goroutines.Go(c.readLoop)
	c.goroutines.Go(c.writeLoop)
	c.goroutines.Go(c.clockLoop)
	go func() {
		c.goroutines.Wait()
		close(c.done)
	}()
	if err := c.identify(ctx); err != nil {
		c.end(ErrClosed)
		<-c.done
		return nil, &dialError{cfg.Addr, err}
	}
	return c, nil
}

// end ends the connection, and keeps the first cause. It does not wait for the goroutines.
func (c *Conn) end(cause error) {
	c.mu.Lock()
	first := c.cause == nil
	if first {
		c.cause = cause
	}
	c.mu.Unlock()
	if first {
		close(c.stop)
		_ = c.nc.Close()
	}
}

// lost ends the connection with an ErrLost that has the address and the cause.
func (c *Conn) lost(cause error) { c.end(fmt.Errorf("%w: %s: %w", ErrLost, c.cfg.Addr, cause)) }

// Close ends the connection and waits until its goroutines have returned. A Waiter must not call it.
func (c *Conn) Close() {
	c.end(ErrClosed)
	<-c.done
}

// Done returns a channel that is closed when every waiter has got the error and all goroutines have returned.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Err returns why the connection has ended, and nil while it is live.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cause
}

// Addr returns the address that was dialled.
func (c *Conn) Addr() string { return c.cfg.Addr }

// Numbers32 reports whether the server is older than 3.9.4, because it did not know IdentifyClient. Its event numbers
// have 32 bits, and messages.DeletedNumber32 is the number of a tombstone.
func (c *Conn) Numbers32() bool { return c.numbers32 }

// LateFrames returns how many frames arrived when their request had already ended.
func (c *Conn) LateFrames() int64 { return c.lateFrames.Load() }

// Bytes returns how many bytes were written to the socket and read from it, without the overhead of TLS.
func (c *Conn) Bytes() (sent, received int64) { return c.sent.Load(), c.received.Load() }

// RoundTrip returns the time between the last heartbeat and its reply, or that of IdentifyClient before the first
// heartbeat.
func (c *Conn) RoundTrip() time.Duration { return time.Duration(c.roundTrip.Load()) }

// Heard returns when the last byte arrived.
func (c *Conn) Heard() time.Time { return c.epoch.Add(time.Duration(c.lastRead.Load())) }

// Retire ends the connection with an ErrLost for the given cause. Before that it waits until all calls have their
// reply, until Config.Timeout is over, or until ctx ends. It returns when the goroutines of the connection have
// returned.
func (c *Conn) Retire(ctx context.Context, cause error) {
	overall := time.NewTimer(c.cfg.Timeout)
	defer overall.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for busy := true; busy; {
		select {
		case <-tick.C:
			c.mu.Lock()
			busy = c.table.calls > 0
			c.mu.Unlock()
		case <-overall.C:
			busy = false
		case <-ctx.Done():
			busy = false
		case <-c.done:
			return
		}
	}
	c.lost(cause)
	<-c.done
}

// now returns the time since epoch.
func (c *Conn) now() time.Duration { return time.Since(c.epoch) }

// identifyWaiter receives the result of IdentifyClient.
type identifyWaiter chan error

func (w identifyWaiter) Reply(command messages.Command, _ []byte) {
	switch command {
	case messages.ClientIdentified:
		w <- nil
	case messages.BadRequest:
		w <- errIdentifyUnknown
	default:
		w <- fmt.Errorf("%w: the reply to IdentifyClient was %s", messages.ErrMalformed, command)
	}
}

func (w identifyWaiter) End(err error) { w <- err }
