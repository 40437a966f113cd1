package dynamostorage_test

import (
	"bufio"
	"bytes"
	"context"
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
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/internal/testkit/npm"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// table is the table that each server has.
const table = "events"

// server is dynalite, a DynamoDB for tests, behind a proxy that can cut connections.
type server struct {
	modules, data string // the folders of its packages and of its items
	address       atomic.Pointer[string]
	url           string // of the proxy
	faults        atomic.Pointer[func(op string) fault]
	kill          func()
}

// fault is what the proxy does with a request.
type fault int

const (
	none fault = iota
	cutBefore
	cutAfter // the server has handled the request, and its reply is lost
)

// start starts dynalite with an empty table. Without node and npm, the test is skipped, or fails in CI.
func start(t *testing.T) *server {
	t.Helper()
	s := &server{modules: npm.Modules(t, filepath.Join("testdata", "dynalite")), data: t.TempDir()}
	s.inject(func(string) fault { return none })
	s.restart(t)
	t.Cleanup(func() { s.kill() })
	proxy := httptest.NewServer(s)
	t.Cleanup(proxy.Close)
	s.url = proxy.URL
	require.NoError(t, dynamostorage.CreateTable(t.Context(), s.client(t), table))
	return s
}

// restart kills dynalite, if it runs, and starts it again with its items.
func (s *server) restart(t *testing.T) {
	t.Helper()
	if s.kill != nil {
		s.kill()
	}
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), "node", filepath.Join("testdata", "dynalite", "server.js"), s.data)
	cmd.Env = append(os.Environ(), "NODE_PATH="+s.modules)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	s.kill = func() {
		s.kill = func() {}
		_ = cmd.Process.Kill()
		_ = in.Close()
		_ = cmd.Wait()
	}
	port, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		s.kill()
		require.NoError(t, err, "dynalite has ended: %s", &stderr)
	}
	address := "127.0.0.1:" + strings.TrimSpace(port)
	s.address.Store(&address)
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
	return dynamostorage.New(s.client(t), table, dynamostorage.PollInterval(10*time.Millisecond))
}
