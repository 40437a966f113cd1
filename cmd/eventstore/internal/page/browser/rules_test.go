package browser_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/page"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

var (
	cases    = flag.String("cases", "", "regular expression for the names of the cases of a rule to run")
	patience = flag.Duration("patience", time.Minute, "how long a case of a rule waits for each step")
)

func TestAListIsTrueAndSkipsNothing(t *testing.T)         { testRule(t, "lists") }
func TestAnOutageShowsAtOnceAndEndsByItself(t *testing.T) { testRule(t, "outages") }
func TestEachControlDoesWhatItOffers(t *testing.T)        { testRule(t, "controls") }
func TestWhatIsOnScreenHasAURLForAnyName(t *testing.T)    { testRule(t, "addresses") }
func TestWhatFailsIsNeverGreen(t *testing.T)              { testRule(t, "verdicts") }
func TestARefusalSaysWhoMayAndOffersARetry(t *testing.T)  { testRule(t, "refusals") }

// testRule runs the cases in rule_NAME.js against a 4.1 server over TCP, and a 26.1 server over gRPC.
func testRule(t *testing.T, name string) {
	t.Helper()
	chromium := findChromium(t)
	for _, protocol := range []string{"TCP", "gRPC"} {
		t.Run(protocol, func(t *testing.T) {
			r := newRig(t, protocol == "gRPC")
			runRule(t, chromium, name, protocol, r.page, r)
		})
	}
}

// runRule runs the cases in rule_NAME.js against the web UI at the URL web. orders serves what they ask for.
func runRule(t *testing.T, chromium, name, protocol, web string, orders http.Handler) {
	t.Helper()
	control := httptest.NewServer(orders)
	defer control.Close()

	runScript(t, "rules.js", map[string]any{
		"chromium": chromium,
		"rule":     name,
		"cases":    *cases,
		"patience": patience.Milliseconds(),
		"shots":    *shots,
		"protocol": protocol,
		"page":     web,
		"control":  control.URL,
	})
}

// quiet keeps the outages and parked messages, which are intended, out of the log.
var quiet = eventstore.WithLogger(slog.New(slog.DiscardHandler))

// rig is an in-memory server with its page. A script changes the server by posting an order to the rig.
type rig struct {
	cfg    server.Config
	page   string
	silent sync.RWMutex // locked while the server sends nothing

	// Only one order runs at a time, because a script waits for each reply.
	server *server.Server // nil while it is stopped
	client *eventstore.Client

	stopListener func() error // nil unless a listener runs
}

// order is what a script asks of a rig.
type order struct {
	Do                                    string
	Stream, Type, Metadata, Group, Reason string
	Data                                  string // of the events to append; the default is an empty object
	Roles                                 []string
	Count                                 int
}

func newRig(t *testing.T, grpc bool) *rig {
	t.Helper()
	r := &rig{cfg: serverConfig(grpc)}
	r.cfg.Listen = func(network, addr string) (net.Listener, error) {
		l, err := new(net.ListenConfig).Listen(context.Background(), network, addr)
		return silenceableListener{l, &r.silent}, err
	}
	require.NoError(t, r.start(t.Context()))
	t.Cleanup(func() { require.NoError(t, r.stop()) })

	target, api := r.server.URL(), r.server.HTTPURL()
	r.cfg.TCP = strings.TrimPrefix(target, "tcp://")
	r.cfg.HTTP = strings.TrimPrefix(api, "http://")
	if grpc {
		target = "kurrentdb://" + r.cfg.HTTP + "?tls=false"
	}
	anonymous, err := eventstore.Connect(t.Context(), target, quiet)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, anonymous.Close()) })

	web := httptest.NewServer(page.New(page.Config{
		Server: "events.shop.internal:2113",
		Client: func(context.Context) (*eventstore.Client, error) { return anonymous, nil },
		Admin: func(_ context.Context, user, password string) (*admin.Admin, error) {
			return admin.New(api, eventstore.WithCredentials(user, password))
		},
	}))
	t.Cleanup(web.Close)
	r.page = web.URL
	return r
}

func (r *rig) admin() (*admin.Admin, error) {
	return admin.New(r.server.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
}

// start starts an empty server on the addresses of the previous one, unless one is running.
func (r *rig) start(ctx context.Context) (err error) {
	if r.server != nil {
		return nil
	}
	if r.server, err = server.Start(r.cfg); err != nil { //nolint:contextcheck // the server outlives the order
		return err
	}
	if r.client, err = eventstore.Connect(ctx, r.server.AdminURL(), quiet); err != nil {
		return err
	}

	a, err := r.admin()
	if err != nil {
		return err
	}
	return a.CreateUser(ctx, admin.NewUser{Login: "guest", FullName: "Guest", Password: "changeit"})
}

func (r *rig) stop() error {
	if r.server == nil {
		return nil
	}
	defer func() { r.server = nil }()
	if err := r.endListener(); err != nil {
		return err
	}
	if err := r.client.Close(); err != nil {
		return err
	}
	return r.server.Close()
}

func (r *rig) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var o order
	err := json.NewDecoder(request.Body).Decode(&o)
	if err == nil {
		err = r.obey(request.Context(), &o)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (r *rig) obey(ctx context.Context, o *order) (err error) {
	switch o.Do {
	case "start":
		err = r.start(ctx)
	case "stop":
		err = r.stop()
	case "silence":
		r.silent.Lock()
	case "resume":
		r.silent.Unlock()
	case "append":
		err = r.append(ctx, o)
	case "project":
		err = r.server.WaitForProjections(ctx)
	case "metadata":
		_, err = r.client.SetRawMetadata(ctx, o.Stream, eventstore.Any, []byte(o.Metadata))
	case "delete":
		_, err = r.client.Delete(ctx, o.Stream, eventstore.Any)
	case "hardDelete":
		_, err = r.client.HardDelete(ctx, o.Stream, eventstore.Any)
	case "createGroup":
		settings := persistent.DefaultSettings()
		settings.CheckpointMin = 1
		settings.CheckpointMax = 1
		err = persistent.Create(ctx, r.client, o.Stream, o.Group, settings)
	case "deleteGroup":
		err = persistent.Delete(ctx, r.client, o.Stream, o.Group)
	case "park":
		err = r.park(ctx, o)
	case "listen":
		err = r.listen(ctx, o)
	case "setRoles":
		err = r.setRoles(ctx, o.Roles)
	default:
		err = fmt.Errorf("there is no order %q", o.Do)
	}
	return err
}

// setRoles replaces the roles of the user guest.
func (r *rig) setRoles(ctx context.Context, roles []string) error {
	a, err := r.admin()
	if err != nil {
		return err
	}
	return a.UpdateUser(ctx, "guest", "Guest", roles)
}

// listen replaces the running listener with one that reports under the name of its stream. Its handler fails with the
// reason of the order, if there is one.
func (r *rig) listen(ctx context.Context, o *order) error {
	if err := r.endListener(); err != nil {
		return err
	}

	cfg := listener.Config{Name: o.Stream, Stream: o.Stream, Store: listener.MemoryStore(), Report: true}
	l, err := listener.New(r.client, cfg, func(context.Context, eventstore.ResolvedEvent) error {
		if o.Reason == "" {
			return nil
		}
		return errors.New(o.Reason)
	})
	if err != nil {
		return err
	}

	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1) // gets the result of Run
	go func() { ended <- l.Run(running) }()
	r.stopListener = func() error {
		cancel()
		return <-ended
	}
	return nil
}

func (r *rig) endListener() error {
	stop := r.stopListener
	if stop == nil {
		return nil
	}
	r.stopListener = nil
	return stop()
}

func (r *rig) append(ctx context.Context, o *order) error {
	data := []byte(cmp.Or(o.Data, "{}"))
	events := make([]eventstore.EventData, o.Count)
	for i := range events {
		events[i] = eventstore.EventData{Type: o.Type, JSON: json.Valid(data), Data: data, Metadata: []byte(o.Metadata)}
	}

	for batch := range slices.Chunk(events, 1000) {
		if _, err := r.client.Append(ctx, o.Stream, eventstore.Any, batch); err != nil {
			return err
		}
	}
	return nil
}

// park appends events, and returns once a group has parked them.
func (r *rig) park(ctx context.Context, o *order) error {
	a, err := r.admin()
	if err != nil {
		return err
	}
	before, err := a.ParkedCount(ctx, o.Stream, o.Group)
	if err != nil {
		return err
	}
	sub, err := persistent.Join(ctx, r.client, persistent.Config{Stream: o.Stream, Group: o.Group})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() //nolint:contextcheck // Close takes no context

	if err := r.append(ctx, o); err != nil {
		return err
	}
	for range o.Count {
		m, err := sub.Recv(ctx)
		if err != nil {
			return err
		}
		if err := m.Nack(ctx, persistent.ActionPark, o.Reason); err != nil {
			return err
		}
	}

	for {
		n, err := a.ParkedCount(ctx, o.Stream, o.Group)
		if err != nil || n == before+int64(o.Count) {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// silenceableListener accepts connections whose writes wait while silent is locked, like those of a server that hangs.
type silenceableListener struct {
	net.Listener
	silent *sync.RWMutex
}

func (l silenceableListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return silenceableConn{c, l.silent}, err
}

type silenceableConn struct {
	net.Conn
	silent *sync.RWMutex
}

func (c silenceableConn) Write(b []byte) (int, error) {
	c.silent.RLock()
	c.silent.RUnlock() //nolint:gocritic,staticcheck // the lock is only a gate
	return c.Conn.Write(b)
}
