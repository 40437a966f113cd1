//go:build unix

package moving_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/server"
)

// asServer is the variable that makes the program of the test a server. Its value is a nodeConfig as JSON.
const asServer = "GOEVENTSTORE_TEST_AS_SERVER"

type nodeConfig struct {
	Dialect     string
	Folder      string
	Projections bool
	Behind      time.Duration // how far the clock is in the past
}

// serve runs a server until the standard input ends.
func serve(config string) error {
	var c nodeConfig
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return err
	}
	dialect, err := server.ParseDialect(c.Dialect)
	if err != nil {
		return err
	}
	dialect.TLS = false
	cfg := server.Config{Dialect: dialect, DB: c.Folder, Projections: c.Projections}
	if c.Behind > 0 {
		cfg.Now = func() time.Time { return time.Now().Add(-c.Behind) }
	}
	s, err := server.Start(cfg)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintln(os.Stdout, strings.TrimPrefix(s.URL(), "tcp://"), strings.TrimPrefix(s.HTTPURL(), "http://"))
	_, _ = io.Copy(io.Discard, os.Stdin)
	return s.Close()
}

// protocol selects one of the two ports of a node.
type protocol int

const (
	overTCP protocol = iota
	overGRPC
)

func (p protocol) String() string { return [...]string{"TCP", "gRPC"}[p] }

// target returns the connection string for an address.
func (p protocol) target(login, addr string) string {
	if p == overGRPC {
		return "kurrentdb://" + login + "@" + addr + "?tls=false"
	}
	return "tcp://" + login + "@" + addr
}

const adminLogin = "admin:changeit"

// node is a server in a process of its own, with its log on disk. Each start gives it new ports. Its clients and its
// relays always reach the present ones.
type node struct {
	nodeConfig

	t         *testing.T
	process   *kills.Process
	tcp, grpc *eventstore.Client
	admin     *admin.Admin
	web       *http.Client

	replaying sync.RWMutex // keeps consumers and the relays for gRPC away from a group with replayed messages

	mu    sync.Mutex
	addrs [2]string // for each protocol; empty while the node is down
}

func startNode(t *testing.T, config nodeConfig) *node {
	t.Helper()
	n := &node{nodeConfig: config, t: t}
	if n.Folder == "" {
		n.Folder = t.TempDir()
	}
	n.start()
	t.Cleanup(n.close)
	options := func(p protocol) []eventstore.Option {
		return []eventstore.Option{
			eventstore.WithDialer(n.dialer(p)), eventstore.WithTimeout(hangTimeout),
			eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(20 * time.Millisecond) }),
		}
	}
	var err error
	n.tcp, err = eventstore.Connect(t.Context(), n.direct(overTCP), options(overTCP)...)
	require.NoError(t, err)
	n.grpc, err = eventstore.Connect(t.Context(), n.direct(overGRPC), options(overGRPC)...)
	require.NoError(t, err)
	n.admin, err = admin.New(n.direct(overGRPC), options(overGRPC)...)
	require.NoError(t, err)
	n.web = &http.Client{Transport: &http.Transport{DialContext: n.dialer(overGRPC), DisableKeepAlives: true}}
	return n
}

func (n *node) start() {
	n.t.Helper()
	config, err := json.Marshal(n.nodeConfig)
	require.NoError(n.t, err)
	n.process = kills.Start(n.t, context.WithoutCancel(n.t.Context()), asServer+"="+string(config))
	if !n.process.Lines.Scan() {
		_ = n.process.Wait()
		n.t.Fatalf("the server has not started: %s", &n.process.Stderr)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addrs[overTCP], n.addrs[overGRPC], _ = strings.Cut(n.process.Lines.Text(), " ")
}

func (n *node) kill() {
	n.mu.Lock()
	n.addrs = [2]string{}
	n.mu.Unlock()
	if n.process != nil {
		n.process.Kill()
		_ = n.process.Wait()
		if text := n.process.Stderr.String(); text != "" {
			n.t.Errorf("the server has printed: %s", text)
		}
		n.process = nil
	}
}

func (n *node) restart() {
	n.t.Helper()
	n.kill()
	n.start()
}

// awaitReplay waits until world.replay has ended, if it is running.
func (n *node) awaitReplay() {
	n.replaying.RLock()
	defer n.replaying.RUnlock()
}

// close ends the node and its clients, and frees its disk space.
func (n *node) close() {
	for _, c := range []*eventstore.Client{n.tcp, n.grpc} {
		if c != nil {
			_ = c.Close()
		}
	}
	n.kill()
	_ = os.RemoveAll(n.Folder)
}

func (n *node) addr(p protocol) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addrs[p]
}

// direct returns a connection string that is valid until the node is killed.
func (n *node) direct(p protocol) string { return p.target(adminLogin, n.addr(p)) }

func (n *node) dialer(p protocol) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		addr := n.addr(p)
		if addr == "" {
			return nil, errors.New("the server is down")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
}

// clientFor returns a client that can reach the groups on a stream.
func (n *node) clientFor(stream string) *eventstore.Client {
	if stream == eventstore.AllStreams {
		return n.grpc
	}
	return n.tcp
}

// request sends an HTTP request as the administrator, and returns the body of a successful reply.
func (n *node) request(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+adminLogin+"@127.0.0.1"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	reply, err := n.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = reply.Body.Close() }()
	if body, err = io.ReadAll(reply.Body); err == nil && reply.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, path, reply.Status, body)
	}
	return body, err
}

func (n *node) backup() []byte {
	n.t.Helper()
	backup, err := n.request(n.t.Context(), http.MethodGet, "/admin/backup", nil)
	require.NoError(n.t, err)
	return backup
}

func (n *node) folderWith(backup []byte) string {
	n.t.Helper()
	folder := n.t.TempDir()
	require.NoError(n.t, os.WriteFile(filepath.Join(folder, "eventstore.db"), backup, 0o600))
	return folder
}

// clone starts another node from a backup. As after a restart, its groups continue at their stored checkpoints.
func (n *node) clone() *node {
	n.t.Helper()
	config := n.nodeConfig
	config.Folder = n.folderWith(n.backup())
	return startNode(n.t, config)
}

// end returns the position of the last event in $all.
func (n *node) end() eventstore.Position {
	n.t.Helper()
	e, err := n.tcp.LastEvent(n.t.Context(), eventstore.AllStreams)
	require.NoError(n.t, err)
	return e.Position
}

// awaitLink waits until the last link in the stream of a projection points to an event.
func (n *node) awaitLink(ctx context.Context, projected, stream string, number int64) error {
	return eventually(func() error {
		last, err := n.tcp.LastEvent(ctx, projected, eventstore.RawLinks())
		if want := eventKey(stream, number); err == nil && string(last.Event.Data) != want {
			return fmt.Errorf("%s ends with %s, and not with %s", projected, last.Event.Data, want)
		}
		return err
	})
}

// eventKey names an event as a link does.
func eventKey(stream string, number int64) string { return fmt.Sprintf("%d@%s", number, stream) }
