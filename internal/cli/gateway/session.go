package gateway

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/messages"
)

const (
	// heartbeatInterval is how often the gateway sends each client a heartbeat, even on a busy connection. Otherwise, a
	// slow database could leave the client without a frame for 2.25 s, and official clients then disconnect.
	heartbeatInterval = 1500 * time.Millisecond
	// clientTimeout is how long a client may stay silent, or take to read one chunk of data, before we disconnect it.
	clientTimeout = 10 * time.Second
	writeSize     = 64 << 10 // the size of a chunk; each chunk gets its own write deadline
	// drainTimeout is the longest that a closing connection waits for the replies to its pending appends.
	drainTimeout = 5 * time.Second
	// lingerTimeout is how long we wait after our last reply for the client to close the connection. If we closed it
	// first, unread requests would cause a TCP reset, and the client could lose replies that it has not read yet.
	lingerTimeout = time.Second
)

var (
	errSilent     = fmt.Errorf("the client has sent nothing for %s", clientTimeout)
	errNotReading = fmt.Errorf("the client has not read its replies for %s", clientTimeout)
	errClosed     = errors.New("the bridge closed the connection")
)

// session wraps one client's socket, so that the gateway can check each request that is read from it and rewrite each
// reply that is written to it. The bridge field translates those requests into gRPC calls.
type session struct {
	net.Conn
	g      *Gateway
	bridge *bridge.Bridge
	node   string // the address of the server node that handles this client's requests

	ctx              context.Context //nolint:containedctx // once it is canceled, no more requests are forwarded
	cancel           context.CancelCauseFunc
	appends          *appends
	uses64BitNumbers atomic.Bool // whether the client uses 64-bit event numbers rather than 32-bit

	// extendedReadDeadline keeps a silent client connected while it downloads a large reply. It starts as nil.
	extendedReadDeadline atomic.Pointer[time.Time]

	// These fields need no lock, because only Read uses them.
	in      *bufio.Reader
	login   []byte // the encoded credentials from the client's last Authenticate request
	request []byte // the most recent request, encoded as Read returns it
	unread  []byte // the part of request that Read has not returned yet

	writeLock    chan struct{} // a mutex that serializes writes to the socket, and guards writesClosed
	writesClosed bool          // once set, all further writes are discarded
}

// serve forwards one client's requests to the server until the connection closes, and then logs why it closed.
func (g *Gateway) serve(ctx context.Context, nc net.Conn) {
	s := &session{Conn: nc, g: g, appends: newAppends(g.large), writeLock: make(chan struct{}, 1)}
	s.in = bufio.NewReader(timedReader{s})
	s.ctx, s.cancel = context.WithCancelCause(ctx)

	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	defer s.appends.releaseAll()
	defer s.Close() //nolint:errcheck // nothing is left to write
	goroutines.Go(s.sendHeartbeats)
	client := slog.String("client", nc.RemoteAddr().String())

	// Wait for a valid frame header before dialing the server. Otherwise, port checks and clients of other protocols
	// would each cost a server connection.
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	_, err := s.peekHead()
	stop()
	if err != nil {
		if !errors.Is(err, io.EOF) && ctx.Err() == nil {
			g.warn(ctx, "connection closed before its first frame", client, slog.Any("err", err))
		}
		return
	}

	s.bridge, s.node, err = g.nodes.dial(s.ctx, g.cfg.Logger.With(client)) //nolint:contextcheck // s.ctx is made from ctx
	if err != nil {
		if s.ctx.Err() == nil {
			g.warn(ctx, textUnreachable, client, slog.Any("err", err))
		}
		return
	}
	node := slog.String("node", s.node)
	g.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "client connected", client, node)

	served := make(chan struct{}) // closed when Serve, below, has returned
	goroutines.Go(func() { s.drain(served) })
	err = s.bridge.Serve(s) //nolint:contextcheck // drain ends it
	close(served)

	if cause := context.Cause(s.ctx); !errors.Is(cause, errClosed) { //nolint:contextcheck // s.ctx is made from ctx
		err = cause
	}
	level, reason := slog.LevelWarn, err.Error()
	if err == io.EOF { //nolint:errorlint // a wrapped one is from the node
		level, reason = slog.LevelInfo, "the client closed the connection"
	} else if errors.Is(err, errStopping) {
		level = slog.LevelInfo
	}
	g.cfg.Logger.LogAttrs(ctx, level, "client disconnected", client, node, slog.String("reason", reason))
}

// Close closes the socket immediately, without waiting for pending replies.
func (s *session) Close() error {
	s.cancel(errClosed)
	return s.Conn.Close()
}

// drain shuts the session down gracefully once it is canceled. Before it disconnects, it waits a limited time for the
// replies to pending appends. Otherwise, the client would have to resend those appends.
func (s *session) drain(served <-chan struct{}) {
	<-s.ctx.Done()
	cause := context.Cause(s.ctx)
	defer s.bridge.Close(cause)
	closeTimer := time.AfterFunc(drainTimeout, func() { s.bridge.Close(cause) }) // this also unblocks a stalled write
	defer closeTimer.Stop()

	s.appends.waitForAll(served)
	s.writeLock <- struct{}{}
	s.writesClosed = true
	<-s.writeLock

	if half, ok := s.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		closeTimer.Reset(lingerTimeout)
		<-served
	}
}

// sendHeartbeats sends the client periodic heartbeats until the session is canceled.
func (s *session) sendHeartbeats() {
	limit := appendTimeout + s.g.nodes.options.Timeout
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()

	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		}

		// Disconnect a client whose append is stuck. Otherwise, the append would hold its memory forever.
		if s.appends.hasOlderThan(limit) {
			s.cancel(fmt.Errorf("no reply to an append within %s of accepting it", limit))
		}
		if err := s.send(messages.ID(uuid.New()), messages.HeartbeatRequest, ""); err != nil {
			s.cancel(err)
		}
	}
}

// send writes a frame that the gateway creates itself, such as a heartbeat or an error reply.
func (s *session) send(id messages.ID, c messages.Command, text string) error {
	frame, _ := messages.AppendFrame(nil, id, nil, messages.Raw(c, []byte(text))) // a small frame always encodes
	return s.write(frame)
}

// write sends complete frames to the client. If that fails or times out, it closes the connection.
func (s *session) write(frames []byte) error {
	s.writeLock <- struct{}{}
	defer func() { <-s.writeLock }()
	if s.writesClosed {
		return nil
	}

	for part := range slices.Chunk(frames, writeSize) {
		// Extend the read timeout while the client downloads a large reply. An idle client shows that it is alive by
		// answering our heartbeats, but we cannot send any until this write ends.
		if len(frames) > writeSize {
			s.extendedReadDeadline.Store(new(time.Now().Add(clientTimeout + heartbeatInterval)))
		}
		_ = s.SetWriteDeadline(time.Now().Add(clientTimeout)) // if this fails, the Write below fails too
		if _, err := s.Conn.Write(part); err != nil {
			err = disconnectReason(err, errNotReading)
			s.writesClosed = true // a frame may be half written, so no other frame can follow
			s.cancel(err)
			_ = s.Conn.Close()
			return err
		}
	}
	return nil
}

// timedReader reads from a client's socket, and fails if the client stays silent for too long. Only time spent in Read
// counts, so a client is not dropped because the gateway was too busy to read.
type timedReader struct{ s *session }

func (r timedReader) Read(b []byte) (int, error) {
	for deadline := time.Now().Add(clientTimeout); ; {
		_ = r.s.SetReadDeadline(deadline) // if this fails, the Read below fails too
		n, err := r.s.Conn.Read(b)
		until := r.s.extendedReadDeadline.Load()
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || until == nil || !until.After(deadline) {
			return n, disconnectReason(err, errSilent)
		}
		deadline = *until
	}
}

// disconnectReason turns a socket error into a disconnect reason for the log. For a timeout, it returns timeoutErr.
func disconnectReason(err, timeoutErr error) error {
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return timeoutErr
	// A client that closes with a heartbeat still unread causes a reset, so treat that as a normal disconnect.
	case sockerr.IsReset(err), errors.Is(err, syscall.EPIPE):
		return io.EOF
	}
	return err
}
