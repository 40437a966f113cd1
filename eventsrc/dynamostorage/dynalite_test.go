package dynamostorage_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/internal/testkit/npm"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if shared.kill != nil {
		shared.kill()
	}
	if err := goleak.Find(); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// dynalite is the process of a DynamoDB for tests. It ends at the latest with this process.
type dynalite struct {
	data    string // the directory of its items; without one they are in memory
	address atomic.Pointer[string]
	kill    func()
}

// shared is the dynalite of all tests that do not restart it. It saves them the start of node.
var (
	shared   dynalite
	sharedMu sync.Mutex // held while shared starts
)

// server is a table in a dynalite, behind a proxy that can cut connections.
type server struct {
	*dynalite
	table  string
	url    string // of the proxy
	faults atomic.Pointer[func(op string) fault]
}

// fault is what the proxy does with a request.
type fault int

const (
	none fault = iota
	cutBefore
	cutAfter // the server has handled the request, and its reply is lost
)

// start creates an empty table in the shared dynalite, and makes the test parallel. Without node and npm, the test is
// skipped, or fails in CI.
func start(t *testing.T) *server {
	t.Helper()
	t.Parallel()
	func() {
		sharedMu.Lock()
		defer sharedMu.Unlock()
		if shared.address.Load() == nil {
			shared.restart(t)
		}
	}()
	return newServer(t, &shared)
}

// startOwn is start for a test that restarts dynalite.
func startOwn(t *testing.T) *server {
	t.Helper()
	t.Parallel()
	d := &dynalite{data: t.TempDir()}
	d.restart(t)
	t.Cleanup(func() { d.kill() })
	return newServer(t, d)
}

func newServer(t *testing.T, d *dynalite) *server {
	t.Helper()
	s := &server{dynalite: d, table: uuid.NewString()}
	s.inject(func(string) fault { return none })
	proxy := httptest.NewServer(s)
	t.Cleanup(proxy.Close)
	s.url = proxy.URL
	require.NoError(t, dynamostorage.CreateTable(t.Context(), s.client(t), s.table))
	return s
}

// restart kills dynalite, if it runs, and starts it again with its items.
func (d *dynalite) restart(t *testing.T) {
	t.Helper()
	if d.kill != nil {
		d.kill()
	}
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "node", filepath.Join("testdata", "dynalite", "server.js"), d.data)
	cmd.Env = append(os.Environ(), "NODE_PATH="+npm.Modules(t, filepath.Join("testdata", "dynalite")))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	d.kill = func() {
		d.kill = func() {}
		_ = cmd.Process.Kill()
		_ = in.Close()
		_ = cmd.Wait()
	}
	port, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		d.kill()
		require.NoError(t, err, "dynalite has ended: %s", &stderr)
	}
	address := "127.0.0.1:" + strings.TrimSpace(port)
	d.address.Store(&address)
}

// inject says what the proxy does with the following requests. op is such as PutItem.
func (s *server) inject(faults func(op string) fault) { s.faults.Store(&faults) }

// ServeHTTP is the proxy.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, op, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	what := (*s.faults.Load())(op)
	if what == cutBefore {
		panic(http.ErrAbortHandler) // closes the connection
	}
	reply := httptest.NewRecorder()
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: *s.address.Load()})
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { what = cutAfter }
	forward.ServeHTTP(reply, r)
	if what == cutAfter {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), reply.Header())
	w.WriteHeader(reply.Code)
	_, _ = io.Copy(w, reply.Body)
}

// client returns a client of another process.
func (s *server) client(t *testing.T) *dynamodb.Client {
	t.Helper()
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return dynamodb.New(dynamodb.Options{
		Region: "eu-central-1", BaseEndpoint: &s.url, HTTPClient: &http.Client{Transport: transport},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
		}),
		Retryer: retry.NewStandard(func(o *retry.StandardOptions) { o.MaxBackoff = 10 * time.Millisecond }),
	})
}

func (s *server) open(t *testing.T) *dynamostorage.Storage {
	t.Helper()
	return dynamostorage.New(s.client(t), s.table, dynamostorage.PollInterval(10*time.Millisecond))
}
