package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/target"
)

// WithClient returns a copy of a that reads the streams of groups through c, with opts such as [eventstore.As]. c must
// be connected to the same server or cluster, and the caller remains responsible for closing it.
//
// Without a client, each call that needs these streams opens its own connection with the arguments of [New], and closes
// it before returning.
func (a *Admin) WithClient(c *eventstore.Client, opts ...eventstore.CallOption) *Admin {
	with := *a
	with.givenClient = nil
	opts = slices.Clone(opts)
	if c != nil {
		with.givenClient = func() (*eventstore.Client, []eventstore.CallOption) { return c, opts }
	}
	return &with
}

// connectTimeout is the timeout for opening a temporary client, when the program has not supplied a client.
const connectTimeout = 2 * time.Second

func connector(
	text string, side target.HTTPSide, opts []eventstore.Option,
) func(context.Context, ...eventstore.Option) (*eventstore.Client, error) {
	opts = slices.Clone(opts)
	return func(ctx context.Context, more ...eventstore.Option) (*eventstore.Client, error) {
		converted, isHTTP := target.FromHTTP(text)
		t, err := eventstore.ParseTarget(converted)
		if err != nil {
			return nil, err
		}
		// Servers offer gRPC on their HTTP port.
		if isHTTP {
			t.Scheme = "kurrentdb"
			t.Addr = side.Addrs[0]
		}

		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := side.Dial(ctx, network, addr)
			if err != nil && isOneNode(t) { // there is no other node to try
				cancel()
			}
			return c, err
		}

		quiet := eventstore.WithLogger(slog.New(slog.DiscardHandler))
		// Connect now, even if the application asked for lazy connections. Otherwise an unreachable port would go
		// unnoticed, and reads would block until their context is done.
		own := []eventstore.Option{private.WithoutLazyConnect, eventstore.WithDialer(dial), quiet}
		return eventstore.ConnectTarget(ctx, t, slices.Concat(opts, more, own)...)
	}
}

// reader reads the streams that one call of an Admin method needs. It is safe for concurrent use.
type reader struct {
	admin   *Admin
	opts    []eventstore.CallOption
	client  func() (*eventstore.Client, error)  // returns the client given to WithClient, or connects on first use
	configs func() ([]groupconfig.Group, error) // reads the stored settings of all groups on first use
	own     *eventstore.Client                  // the client that this reader opened and must close, or nil

	scanUntil time.Time // deadline for all scans of $all
}

// newReader returns a reader that the caller must close.
func (a *Admin) newReader(ctx context.Context) *reader {
	r := &reader{admin: a, scanUntil: time.Now().Add(scanTime)}
	var given *eventstore.Client
	if a.givenClient != nil {
		given, r.opts = a.givenClient()
	}
	if a.login != nil {
		r.opts = append(slices.Clip(r.opts), a.login)
	}

	r.client = once(func() (c *eventstore.Client, err error) {
		if given == nil {
			r.own, err = a.connect(ctx)
			return r.own, err
		}
		if state := given.State(); state.Phase != eventstore.Connected { // fail now rather than wait for a reconnect
			return nil, fmt.Errorf("the client is %s", state)
		}
		return given, nil
	})
	r.configs = once(func() ([]groupconfig.Group, error) {
		c, err := r.client()
		if err != nil {
			return nil, err
		}
		return groupconfig.Read(ctx, c, r.opts...)
	})
	return r
}

// errInterrupted is returned in place of a cached result when the function that was computing it has panicked.
var errInterrupted = errors.New("an earlier read panicked")

// once returns a function that calls f the first time and caches the result.
func once[T any](f func() (T, error)) func() (T, error) {
	var value T
	var err error
	claim, done := make(chan struct{}, 1), make(chan struct{})
	return func() (T, error) {
		// Wait on a channel, because the mutex in sync.OnceValues would stop the fake clock of testing/synctest.
		select {
		case claim <- struct{}{}: // only the first caller finds room in this channel
			defer close(done) // also after a panic, so that the other callers do not hang
			err = errInterrupted
			value, err = f()
		case <-done:
		}
		return value, err
	}
}

func (r *reader) close() {
	if r.own != nil {
		_ = r.own.Close()
	}
}

// readOptions returns options that send a read to the leader and return link events without resolving them.
func (r *reader) readOptions(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(groupconfig.ReadOptions(r.opts), more...)
}

// config returns the stored settings of a group, or nil if they are not known.
func (r *reader) config(g *Group) *groupconfig.Group {
	all, _ := r.configs()
	for i := range all {
		if c := &all[i]; c.Stream == g.Stream && c.Name == g.Name && c.Err == nil {
			return c
		}
	}
	return nil
}

// lastEvent is passed in place of an event number to ask for the last event of a stream.
const lastEvent = -1

// event returns the first event at or after number from, or nil if there is none. Pass lastEvent for the last event.
func (r *reader) event(ctx context.Context, stream string, from int64) (*eventstore.Event, error) {
	c, err := r.client()
	if err != nil {
		return r.admin.eventOverHTTP(ctx, stream, from)
	}

	var e eventstore.ResolvedEvent
	if from == lastEvent {
		e, err = c.LastEvent(ctx, stream, r.readOptions()...)
	} else {
		for e, err = range c.ReadStream(ctx, stream, eventstore.At(from), r.readOptions(eventstore.Limit(1))...) {
			break
		}
	}
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return nil, nil
	}
	return e.Original(), err
}

// errEventGone means that the requested event was truncated or has expired.
var errEventGone = errors.New("the event is hidden")

// eventOverHTTP reads one event through the HTTP API. It returns ErrNotFound both for a missing stream and for a server
// that has disabled reading streams over HTTP.
func (a *Admin) eventOverHTTP(ctx context.Context, stream string, from int64) (*eventstore.Event, error) {
	if !fitsInPath(stream) {
		return nil, errNoPath
	}

	path := segments("streams", stream, "head", "backward", "1")
	if from != lastEvent {
		path = segments("streams", stream, strconv.FormatInt(from, 10), "forward", "1")
	}
	var page struct {
		Entries []struct {
			Number  int64           `json:"positionEventNumber"`
			Updated time.Time       `json:"updated"`
			Data    json.RawMessage `json:"data"`
		} `json:"entries"`
	}
	err := a.do(ctx, request{
		op:       "read",
		stream:   stream,
		method:   http.MethodGet,
		path:     path + "?embed=body",
		accept:   atomJSON,
		rawLinks: true,
		into:     &page,
	})
	switch {
	case err != nil:
		return nil, err
	case len(page.Entries) == 0: // over HTTP, the server does not skip ahead to the first event that still exists
		return nil, errEventGone
	}
	e := page.Entries[0]
	return &eventstore.Event{Number: e.Number, Created: e.Updated, Data: e.Data}, nil
}
