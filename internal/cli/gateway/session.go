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
	// heartbeatInterval is how often a client gets a heartbeat, whatever else happens. While the bridge waits for the node,
	// nobody answers the heartbeats of the client, and official clients give up after 2.25 s without a frame.
	heartbeatInterval = 1500 * time.Millisecond
	// clientTimeout is how long a client may send nothing, and how long it may take to read writeSize bytes.
	clientTimeout = 10 * time.Second
	writeSize     = 64 << 10
	// drainTime is how long a session that ends waits for the replies to its appends.
	drainTime = 5 * time.Second
	// lingerTime is how long it then waits for the client to close the connection. Closing a socket that has unread
	// requests resets the connection, and the client may lose replies that it has not read yet.
	lingerTime = time.Second
)

var (
	errSilent     = fmt.Errorf("the client has sent nothing for %s", clientTimeout)
	errNotReading = fmt.Errorf("the client has not read its replies for %s", clientTimeout)
	errClosed     = errors.New("the bridge closed the connection")
)

// session is the connection of a client, as its bridge sees it.
type session struct {
	net.Conn
	g      *Gateway
	bridge *bridge.Bridge
	node   string // the address of the node

	ctx     context.Context //nolint:containedctx // when it ends, the bridge gets no further request
	end     context.CancelCauseFunc
	appends *appends
	wide    atomic.Bool // the client has event numbers with 64 bits

	excusedUntil atomic.Pointer[time.Time] // the client may be silent until then; nil before the first large reply

	// Only Read uses these.
	in      *bufio.Reader
	login   []byte // the credentials of the last Authenticate, as a frame has them
	request []byte // the last frame for the bridge
	unread  []byte // its rest

	turn chan struct{} // has a value while a goroutine writes; guards shut
	shut bool          // nothing more is written
}

// serve serves a client until its connection ends, and logs why.
func (g *Gateway) serve(ctx context.Context, nc net.Conn) {
	s := &session{Conn: nc, g: g, appends: newAppends(g.large), turn: make(chan struct{}, 1)}
	s.in = bufio.NewReader(timedReader{s})
	s.ctx, s.end = context.WithCancelCause(ctx)
	var goroutines sync.WaitGroup
	defer goroutines.Wait()
	defer s.appends.releaseAll()
	defer s.Close() //nolint:errcheck // nothing is left to write
	goroutines.Go(s.sendHeartbeats)
	client := slog.String("client", nc.RemoteAddr().String())

	// The node gets no connection for a port that is only checked, or for another protocol.
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	_, err := s.peekHead()
	if stop(); err != nil {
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
	served := make(chan struct{}) // closed when the bridge has ended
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

// Close closes the socket at once.
func (s *session) Close() error {
	s.end(errClosed)
	return s.Conn.Close()
}

// drain waits until the session begins to end. It lets the client get the replies to its appends, so that the client
// need not repeat them, and then ends the bridge.
func (s *session) drain(served <-chan struct{}) {
	<-s.ctx.Done()
	cause := context.Cause(s.ctx)
	defer s.bridge.Close(cause)
	late := time.AfterFunc(drainTime, func() { s.bridge.Close(cause) }) // it also ends a write that has the turn
	defer late.Stop()
	s.appends.waitForAll(served)
	s.turn <- struct{}{}
	s.shut = true
	<-s.turn
	if half, ok := s.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		late.Reset(lingerTime)
		<-served
	}
}

// sendHeartbeats runs until the session ends. It also ends a session whose appends keep their memory for too long.
func (s *session) sendHeartbeats() {
	limit := appendTime + s.g.nodes.options.Timeout
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		}
		if s.appends.hasOlder(limit) {
			s.end(fmt.Errorf("no reply to an append within %s of its first byte", limit))
		}
		if err := s.send(messages.ID(uuid.New()), messages.HeartbeatRequest, ""); err != nil {
			s.end(err)
		}
	}
}

// send sends a frame of the gateway itself.
func (s *session) send(id messages.ID, c messages.Command, text string) error {
	frame, _ := messages.AppendFrame(nil, id, nil, messages.Raw(c, []byte(text))) // it is small
	return s.write(frame)
}

// write sends whole frames.
func (s *session) write(frames []byte) error {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.shut {
		return nil
	}
	for part := range slices.Chunk(frames, writeSize) {
		if len(frames) > writeSize { // the client gets no heartbeat that it could answer, so only its reading counts
			until := time.Now().Add(clientTimeout + heartbeatInterval)
			s.excusedUntil.Store(&until)
		}
		_ = s.SetWriteDeadline(time.Now().Add(clientTimeout)) // if it fails, so does Write
		if _, err := s.Conn.Write(part); err != nil {
			err = explain(err, errNotReading)
			s.shut = true // the client may have a part of a frame
			s.end(err)
			_ = s.Conn.Close()
			return err
		}
	}
	return nil
}

// timedReader fails when a client is silent. The time in which nobody reads does not count.
type timedReader struct{ s *session }

func (r timedReader) Read(b []byte) (int, error) {
	for deadline := time.Now().Add(clientTimeout); ; {
		_ = r.s.SetReadDeadline(deadline) // if it fails, so does Read
		n, err := r.s.Conn.Read(b)
		until := r.s.excusedUntil.Load()
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || until == nil || !until.After(deadline) {
			return n, explain(err, errSilent)
		}
		deadline = *until
	}
}

// explain returns the reason to log for an error of the socket. late is the one for a deadline.
func explain(err, late error) error {
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return late
	case sockerr.IsReset(err), errors.Is(err, syscall.EPIPE): // the client has ended with an unread heartbeat
		return io.EOF
	}
	return err
}
