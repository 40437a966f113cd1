package conformance_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/realcluster"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// report is what is known before a run whose results are written. It is found out first, because a test may stop the
// node, and so that a run whose results would be refused does not begin.
type report struct {
	version, protocol string
	run               compatRun
}

// newReport checks the environment and the flags -run and -skip.
func newReport(run, skip string) (*report, error) {
	r := &report{protocol: overTCP, run: compatRun{Tests: run, Cluster: realcluster.Nodes.Get() != ""}}
	switch {
	case skip != "" || strings.Contains(run, "/"):
		return nil, errors.New("results cannot be written with -skip or with subtests in -run, because they would look complete")
	case testenv.GRPC.Get() != "":
		return nil, fmt.Errorf("results cannot be written with %s, which is for embedded servers", testenv.GRPC)
	case run == "" && testenv.TCP.Get() == "":
		return nil, fmt.Errorf("a run of all tests needs the target of the server in %s", testenv.TCP)
	case run == "":
		r.run.Tests = allTests
	}
	if overgrpc.Real() {
		r.protocol = overGRPC
	}
	info, err := serverInfo(realHTTP.Get())
	if err != nil {
		return nil, err
	}
	if err := checkIsReal(); err != nil {
		return nil, err
	}
	r.run.Projections = info.Projections
	if r.version, err = shortVersion(info.Version); err != nil {
		return nil, err
	}
	return r, nil
}

// checkIsReal returns an error if the environment names the embedded server, which reports the version of a real one.
func checkIsReal() error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	at, err := url.Parse(realHTTP.Get())
	if err != nil {
		return fmt.Errorf("%s is not a valid URL", realHTTP)
	}
	for host := range strings.SplitSeq(strings.Trim(at.Host+","+realcluster.Nodes.Get(), ","), ",") {
		// Only the embedded server has this route.
		r, err := http.NewRequestWithContext(ctx, http.MethodOptions, at.Scheme+"://"+host+"/admin/backup", http.NoBody)
		if err != nil {
			return err
		}
		unverified := &tls.Config{InsecureSkipVerify: true} // #nosec G402 -- the request has no credentials and no data
		reply, err := (&http.Transport{DisableKeepAlives: true, TLSClientConfig: unverified}).RoundTrip(r)
		if err != nil {
			return fmt.Errorf("find out whether %s is a real server: %w", host, err)
		}
		if _ = reply.Body.Close(); reply.StatusCode == http.StatusOK {
			return fmt.Errorf("%s is the server of this project, and only results of real servers are written", host)
		}
	}
	if testenv.TCP.Get() == "" {
		return nil
	}
	if err := checkSameServer(ctx); err != nil {
		return fmt.Errorf("check that %s and %s name the same server: %w", testenv.TCP, realHTTP, err)
	}
	return nil
}

// checkSameServer creates a user over HTTP, and reads its stream at the target.
func checkSameServer(ctx context.Context) (err error) {
	login := eventstore.WithCredentials("admin", "changeit")
	a, err := admin.New(realHTTP.Get(), login)
	if err != nil {
		return err
	}
	user := admin.NewUser{Login: "conformance-" + uuid.NewString(), Password: uuid.NewString()}
	if err := a.CreateUser(ctx, user); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.DeleteUser(ctx, user.Login)) }()
	c, err := eventstore.Connect(ctx, testenv.TCP.Get(), login)
	if err != nil {
		return err
	}
	_, err = c.ReadEvent(ctx, "$user-"+user.Login, eventstore.Start)
	return errors.Join(err, c.Close())
}

// write writes the results of the run, whose exit code is code. If a test has failed, it writes that too. If the run has
// failed for another reason, it writes nothing.
func (r *report) write(folder string, of map[string]string, unexplained []string, code int) error {
	switch {
	case len(unexplained) > 0:
		return fmt.Errorf("results not written: these tests were skipped without a reason: %s", strings.Join(unexplained, " "))
	case len(of) == 0:
		return errors.New("no results: no test has used a real server")
	case code != 0 && !slices.Contains(slices.Collect(maps.Values(of)), failing):
		return errors.New("results not written: the run has failed, but no test with the real server has")
	}
	c := compat{Server: r.version, Protocol: r.protocol}
	switch before, err := readCompat(filepath.Join(folder, c.fileName())); {
	case err == nil:
		c.Runs, c.Tests = before.Runs, before.Tests
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case r.run.Tests != allTests:
		return fmt.Errorf("run all tests first for a new version or protocol: %w", err)
	}
	if r.protocol == overGRPC {
		c.LeftOut = overgrpc.LeftOut("tests/conformance")
	}
	r.run.Date = time.Now().UTC().Format(time.DateOnly)
	c.add(r.run, of)
	return c.write(folder)
}

func TestResultsOfEachProtocolHaveTheirOwnFile(t *testing.T) {
	folder := t.TempDir()
	tcp := report{"23.10.6", overTCP, compatRun{Tests: allTests}}
	grpc := report{"23.10.6", overGRPC, compatRun{Tests: "A"}}
	require.NoError(t, tcp.write(folder, map[string]string{"A": passed}, nil, 0))
	require.ErrorContains(t, grpc.write(folder, map[string]string{"A": passed}, nil, 0), "run all tests first")
	grpc.run.Tests = allTests
	require.ErrorContains(t, grpc.write(folder, map[string]string{"A": failing}, []string{"B"}, 1), "skipped without a reason: B")
	require.NoFileExists(t, filepath.Join(folder, "23.10.6-grpc.json"))
	require.NoError(t, grpc.write(folder, map[string]string{"A": failing}, nil, 1))

	c, err := readCompat(filepath.Join(folder, "23.10.6.json"))
	require.NoError(t, err)
	require.Equal(t, []any{overTCP, 1, 0}, []any{c.Protocol, c.Passed, c.Failed})
	require.Empty(t, c.LeftOut)
	c, err = readCompat(filepath.Join(folder, "23.10.6-grpc.json"))
	require.NoError(t, err)
	require.Equal(t, []any{overGRPC, 0, 1}, []any{c.Protocol, c.Passed, c.Failed})
	require.Equal(t, "gRPC has no transactions.", c.LeftOut["TestTransaction"])
	require.Equal(t, "[0 passed, 1 failed](../../testdata/compat/23.10.6-grpc.json)", c.cell())
}

func TestResultsAreWrittenOnlyForARealServer(t *testing.T) {
	d := server.Dialect2310()
	d.TLS = false
	ours, other := newServed(t, server.Config{Dialect: d}).HTTPURL(), newServed(t, server.Config{Dialect: d}).HTTPURL()
	behind, err := url.Parse(ours)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(behind)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	likeReal := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/admin/backup" {
			http.NotFound(w, r)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer likeReal.Close()
	targetOf := func(httpURL string) string { return strings.Replace(httpURL, "http", "kurrentdb", 1) + "?tls=false" }
	for _, c := range []struct{ http, target, nodes, skip, want string }{
		{ours, targetOf(ours), "", "", "is the server of this project"},
		{likeReal.URL, targetOf(ours), behind.Host, "", "is the server of this project"},
		{likeReal.URL, targetOf(other), "", "", "name the same server"},
		{likeReal.URL, "", "", "", "needs the target"},
		{likeReal.URL, targetOf(ours), "", "TestNames", "with -skip"},
		{likeReal.URL, targetOf(ours), "", "", ""},
	} {
		for name, value := range map[testenv.Variable]string{realHTTP: c.http, testenv.TCP: c.target, realcluster.Nodes: c.nodes, testenv.GRPC: ""} {
			t.Setenv(string(name), value)
		}
		r, err := newReport("", c.skip)
		if c.want != "" {
			require.ErrorContains(t, err, c.want)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, []string{"23.10.6", overGRPC, allTests}, []string{r.version, r.protocol, r.run.Tests})
	}
}
