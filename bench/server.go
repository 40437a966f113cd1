package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/canned"
	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

const defaultUser, defaultPassword = "admin", "changeit"

// serverTask describes the server that a process runs.
type serverTask struct {
	Kind         string
	Events, Size int // of the stream of the canned server
	GRPC         bool
}

func (t *serverTask) dialect() (d server.Dialect) {
	if t.GRPC {
		d = server.Dialect261()
		d.TLS = false
	}
	return d
}

// served has the numbers of requests that the canned server has received.
type served struct{ Appends, Reads, Acks int64 }

// serve runs the process of a server. It prints the address, waits for the end of its input, and prints the numbers of
// requests.
func serve() (err error) {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var t serverTask
	if err := in.Decode(&t); err != nil {
		return err
	}
	if t.Kind == embeddedServer {
		s, err := server.Start(server.Config{NoAuth: t.GRPC, Dialect: t.dialect()})
		if err != nil {
			return err
		}
		addr := strings.TrimPrefix(s.URL(), "tcp://")
		if t.GRPC {
			addr = strings.TrimPrefix(s.HTTPURL(), "http://")
		}
		err = out.Encode(addr)
		_, _ = io.Copy(io.Discard, os.Stdin)
		return errors.Join(err, s.Close(), out.Encode(served{}))
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	s, err := canned.Serve(l, canned.Config{CountEvents: true, Events: t.Events, EventSize: t.Size})
	if err != nil {
		return err
	}
	err = out.Encode(l.Addr().String())
	_, _ = io.Copy(io.Discard, os.Stdin)
	err = errors.Join(err, s.Close())
	return errors.Join(err, out.Encode(served{s.Appended(), s.Received(messages.ReadStreamEventsForward), s.Acked()}))
}

// backend is the server for one run of a contender.
type backend struct {
	addr, user, password string
	stream               string // that the contender writes or reads
	after                int64  // see contend.Task
	group                string // the group of stream, if there is one

	child   *exec.Cmd
	stdin   io.Closer
	replies *json.Decoder
	client  *eventstore.Client // nil for the canned server
}

// start starts a server, or connects to a real one, for a run of a task.
func start(ctx context.Context, on *target, t *contend.Task) (*backend, error) {
	b := &backend{addr: on.addr, user: on.user, password: on.password, stream: newStream()}
	kind := on.kindFor(t)
	if kind != realServer {
		err := b.launch(ctx, serverTask{Kind: kind, Events: t.Events, Size: t.Size, GRPC: t.GRPC})
		if err != nil {
			return nil, err
		}
		b.user, b.password = defaultUser, defaultPassword
	}
	if kind == cannedServer {
		return b, nil
	}
	err := b.prepare(ctx, on, t)
	if err != nil {
		return nil, errors.Join(err, b.close(ctx))
	}
	return b, nil
}

// prepare connects, and creates the events, the group and the latency that a task needs.
func (b *backend) prepare(ctx context.Context, on *target, t *contend.Task) (err error) {
	b.client, err = connectLibrary(ctx, t.GRPC, b.addrFor(t), b.user, b.password)
	if err != nil {
		return err
	}
	if t.Read || t.Group != "" {
		s, err := on.seedOnce(ctx, b.client, t)
		if err != nil {
			return err
		}
		b.stream, b.after = s.stream, s.after
	}
	if t.Group != "" {
		return b.createGroup(ctx, t)
	}
	if t.RoundTrip > 0 {
		b.addr, err = openLine(ctx, b.addr, t.RoundTrip)
	}
	return err
}

// addrFor returns contend.Task.Addr. Over gRPC our own server needs no login, because the official client sends none
// without TLS.
func (b *backend) addrFor(t *contend.Task) string {
	if t.GRPC && b.child != nil {
		return contend.GRPCTarget(b.addr)
	}
	return b.addr
}

// launch starts the process of a server.
func (b *backend) launch(ctx context.Context, t serverTask) error {
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	b.child = exec.CommandContext(ctx, exe, roleServer) //nolint:gosec // it starts itself
	b.child.Stderr = os.Stderr
	stdin, err := b.child.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := b.child.StdoutPipe()
	if err != nil {
		return err
	}
	if err := b.child.Start(); err != nil {
		return err
	}
	b.stdin, b.replies = stdin, json.NewDecoder(stdout)
	return errors.Join(json.NewEncoder(stdin).Encode(t), b.replies.Decode(&b.addr))
}

func (b *backend) createGroup(ctx context.Context, t *contend.Task) error {
	s := persistent.DefaultSettings()
	s.Buffer, s.ReadBatch = 500+4*t.InFlight, 100
	b.group = t.Group
	return persistent.Create(ctx, b.client, b.stream, b.group, s)
}

// checkAcked returns an error unless all messages were acknowledged. In that case the group next delivers the event
// after them. Otherwise it delivers the others again first.
func (b *backend) checkAcked(ctx context.Context, t *contend.Task, taken int64) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	g, err := persistent.Join(ctx, b.client, persistent.Config{Stream: b.stream, Group: t.Group, Window: t.InFlight})
	if err != nil {
		return err
	}
	defer func() { _ = g.Close() }() //nolint:contextcheck // there is nothing to wait for
	for m, err := range g.Messages(ctx) {
		switch {
		case err != nil:
			return fmt.Errorf("%d messages were acknowledged, but the next one does not arrive: %w", taken, err)
		case m.Event.Number < taken:
			return fmt.Errorf("%d messages were acknowledged, but number %d is delivered again", taken, m.Event.Number)
		case m.Event.Number == taken:
			return nil
		}
	}
	return nil
}

// checkAppended returns an error unless the streams of the callers have one event for each append.
func (b *backend) checkAppended(ctx context.Context, t *contend.Task, appends int64) error {
	var stored int64
	for _, stream := range slices.Compact(t.Streams()) {
		last, err := b.client.LastEvent(ctx, stream)
		if errors.Is(err, eventstore.ErrStreamNotFound) { // in a short run, not every caller gets a turn
			continue
		}
		if err != nil {
			return err
		}
		stored += last.Event.Number + 1
	}
	if stored != appends {
		return fmt.Errorf("the contender reports %d appends, but the server has %d events", appends, stored)
	}
	return nil
}

// check ends the server, or deletes the group on a real one. It returns an error unless the server has
// received as many operations as the contender reports.
func (b *backend) check(ctx context.Context, t *contend.Task, r *contend.Result) error {
	did := r.Warm + r.Ops
	if b.client != nil {
		switch {
		case t.Group != "":
			return errors.Join(b.checkAcked(ctx, t, did), b.close(ctx))
		case t.Read: // the contender has checked every event
			return b.close(ctx)
		}
		return errors.Join(b.checkAppended(ctx, t, did), b.close(ctx))
	}
	if err := b.stdin.Close(); err != nil {
		return err
	}
	var s served
	err := b.replies.Decode(&s)
	received := s.Appends
	switch {
	case t.Group != "":
		received = s.Acks
	case t.Read:
		received = s.Reads * int64(t.Page)
	}
	if err == nil && received != did {
		err = fmt.Errorf("the contender reports %d operations, but the server has received %d", did, received)
	}
	return errors.Join(err, b.child.Wait())
}

func (b *backend) close(ctx context.Context) (err error) {
	if b.client != nil {
		if b.child == nil && b.group != "" { // a real server would keep running it
			err = persistent.Delete(ctx, b.client, b.stream, b.group)
		}
		err = errors.Join(err, b.client.Close())
		b.client = nil
	}
	if b.child == nil {
		return err
	}
	_ = b.stdin.Close() // check may have closed it
	if b.child.ProcessState == nil {
		_, _ = io.Copy(io.Discard, b.replies.Buffered())
		err = errors.Join(err, b.child.Wait())
	}
	return err
}
