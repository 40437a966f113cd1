package conformance_test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// suiteDialect is the name of the dialect in which the tests run. TestMain sets it.
var suiteDialect string

// chooseDialect returns the name of the dialect that is nearest to a version. Without a version it asks the real server
// at httpURL for one. Without either it returns the default.
func chooseDialect(version, httpURL string) (string, error) {
	if version == "" && httpURL != "" {
		info, err := serverInfo(httpURL)
		if err != nil {
			return "", fmt.Errorf("%w; check the address, or set %s to the version", err, testenv.Dialect)
		}
		version = info.Version
	}
	want, err := server.ParseDialect(cmp.Or(version, "4.1"))
	if err != nil {
		return "", fmt.Errorf("%w; set it in %s", err, testenv.Dialect)
	}
	// A version such as 24.10 has rules of its own, so it equals no preset. It belongs to the last preset before it.
	numbers := versionNumbers(strings.TrimPrefix(version, "v"))
	var previous string
	for _, name := range server.DialectNames() {
		preset, _ := server.ParseDialect(name) // the names are valid
		if preset == want {
			return name, nil
		}
		if slices.Compare(versionNumbers(name), numbers) <= 0 {
			previous = name
		}
	}
	return previous, nil
}

func TestTheSuiteStartsOnEveryVersion(t *testing.T) {
	for want, versions := range map[string][]string{
		"3.9.3": {"3.9.3.0"},
		"3.9.4": {"3.9.4.0"},
		"4.1":   {"4.0.3.0", "4.1.4.0"},
		"5.0":   {"5.0.11.0"},
		"20.10": {"20.6.1.0", "20.10.5.0", "21.6.0.0"},
		"21.10": {"21.10.11.0"},
		"22.6":  {"22.10.5.0"},
		"23.10": {"23.6.0.0", "23.10.8.0", "24.6.0.0", "24.10", "24.10.0", "v24.10.4", "24.10.4-jammy", "24.10.14+abc", "24.10.14.0"},
		"26.0":  {"25.0.1", "25.1.4", "26.0.3"},
		"26.1":  {"26.1.0", "26.2.0", "27.0.0"},
	} {
		for _, version := range versions {
			info := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_, _ = fmt.Fprintf(w, `{"esVersion":%q}`, version)
			}))
			got, err := chooseDialect("", info.URL)
			info.Close()
			require.NoError(t, err, version)
			require.Equal(t, want, got, version)
		}
	}
	// This also covers the versions that get rules of their own later.
	for major := 1; major <= 30; major++ {
		if major > 5 && major < 20 { // there are no such releases
			continue
		}
		for minor := range 13 {
			for patch := range 21 {
				version := fmt.Sprintf("%d.%d.%d", major, minor, patch)
				got, err := chooseDialect(version, "")
				require.NoError(t, err, version)
				require.Contains(t, server.DialectNames(), got, version)
			}
		}
	}
}

func TestTheSuiteTakesTheDialectOfTheServer(t *testing.T) {
	for _, name := range server.DialectNames() {
		d, err := server.ParseDialect(name)
		require.NoError(t, err)
		d.TLS = false
		url := newServed(t, server.Config{Dialect: d}).HTTPURL()
		for version, want := range map[string]string{"": name, "22.10.5": "22.6"} {
			got, err := chooseDialect(version, url)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	}
	got, err := chooseDialect("", "")
	require.NoError(t, err)
	require.Equal(t, "4.1", got)
	_, err = chooseDialect("latest", "")
	require.ErrorContains(t, err, `unknown dialect "latest"`)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	_, err = chooseDialect("", other.URL)
	require.ErrorContains(t, err, "set GOEVENTSTORE_TEST_DIALECT to the version")
}

// testsOfDialects have subtests that are named after their dialects.
var testsOfDialects = []string{"TestDialects", "TestOverGRPC", "TestGapsInIndexes"}

// dialectOf returns the name of the dialect in which a test runs: that of the suite, or of a subtest of testsOfDialects.
func dialectOf(tb testing.TB) string {
	tb.Helper()
	if parts := strings.Split(tb.Name(), "/"); slices.Contains(testsOfDialects, parts[0]) && len(parts) > 1 {
		return parts[1]
	}
	return suiteDialect
}

// since reports whether a test meets a server with this or a newer dialect.
func since(tb testing.TB, name string) bool {
	tb.Helper()
	names := server.DialectNames()
	require.Contains(tb, names, name)
	return slices.Index(names, dialectOf(tb)) >= slices.Index(names, name)
}

// suiteVersion is the version that the real server reports, nil if it was not asked. TestMain sets it.
var suiteVersion []int

// sinceVersion is since for a change between the versions of one dialect. The embedded server has it from that dialect
// on, and a real one from that version on.
func sinceVersion(tb testing.TB, dialect string, version ...int) bool {
	tb.Helper()
	if suiteVersion != nil && testenv.TCP.Get() != "" && dialectOf(tb) == suiteDialect {
		return slices.Compare(suiteVersion, version) >= 0
	}
	return since(tb, dialect)
}

// testDialect returns the dialect without TLS, because the tests read and write plain frames. TestDialectOverTLS
// tests TLS.
func testDialect(t *testing.T) server.Dialect {
	t.Helper()
	d, err := server.ParseDialect(dialectOf(t))
	require.NoError(t, err)
	d.TLS = false
	// The tests read and write without credentials. The recording acl-no-anonymous.jsonl and the tests of package
	// server cover servers that do not allow that.
	d.NoAnonymous = false
	return d
}

// This test runs some tests in the newest dialect, and in the full lane in every one. The step dialects of .ci/run runs
// all tests that a dialect supports.
func TestDialects(t *testing.T) {
	names := server.DialectNames()
	for _, name := range testenv.ByLane(names[len(names)-1:], names) {
		t.Run(name, func(t *testing.T) {
			for test, run := range map[string]func(*testing.T){
				"TestContent": TestContent, "TestConcurrentAppenders": TestConcurrentAppenders, "TestSoftDelete": TestSoftDelete,
				"TestHardDelete": TestHardDelete, "TestPagingIsTheWhole": TestPagingIsTheWhole, "TestClientReadAll": TestClientReadAll,
				"TestStreamMetadata": TestStreamMetadata, "TestClientTransaction": TestClientTransaction, "TestFilters": TestFilters,
				"TestSubscriptions": TestSubscriptions, "TestDeletesUnderASubscription": TestDeletesUnderASubscription,
				"TestPersistentCompeting": TestPersistentCompeting, "TestPersistentHardDelete": TestPersistentHardDelete,
				"TestAdminGossip": TestAdminGossip, "TestClientScavenge": TestClientScavenge,
			} {
				t.Run(test, run)
			}
		})
	}
}

// skippedInDialect has the tests that a dialect does not pass, with the reason.
var skippedInDialect = map[string]map[string]string{
	"3.9.3": {
		"TestReadEvent":  "a number with more than 32 bits is a bad request",
		"TestHTTPEvents": "the HTTP side is that of 4.1",
	},
	"3.9.4": {
		"TestGroupIsChangedWhileConnected": "a real group loses the first unfinished message, and the embedded server does not",
		"TestProjectionsOfDeletes":         "the embedded server has the projections of 4.1, where metadata are in no category",
		"TestHTTPEvents":                   "the HTTP side is that of 4.1",
	},
	"5.0":   scavengesThatBegin,
	"20.10": withoutOldHTTP(scavengesThatBegin),
	"21.10": withoutOldHTTP(scavengesThatBegin),
	"22.6":  withoutOldHTTP(withoutZeros),
	"23.10": withoutOldHTTP(withoutZeros),
	"26.0":  withoutOldHTTP(withoutZeros),
	"26.1":  withoutOldHTTP(withoutZeros),
}

// scavengesThatBegin has the tests for servers that reply when a scavenge ends.
var scavengesThatBegin = map[string]string{
	"TestScavengeAnswers":         "the server replies when a scavenge begins",
	"TestScavengeTraces":          "the server replies when a scavenge begins, so its results are not there yet",
	"TestScavengeChangesNoStream": "the server replies when a scavenge begins, so its results are not there yet",
	"TestScavengedPlaces":         "the server replies when a scavenge begins, so its results are not there yet",
}

var withoutZeros = func() map[string]string {
	skipped := maps.Clone(scavengesThatBegin)
	skipped["TestZerosLeftOut"] = "zeros are left out by the server itself"
	return skipped
}()

// withoutOldHTTP adds the tests whose replies over HTTP are those of 4.1. The recordings and the tests of package
// server cover those of newer versions.
func withoutOldHTTP(skipped map[string]string) map[string]string {
	skipped = maps.Clone(skipped)
	skipped["TestHTTPRefusals"] = "the expected replies are those of 4.1"
	return skipped
}

// skipInDialect skips a test that its dialect does not pass.
func skipInDialect(t *testing.T) {
	t.Helper()
	name := dialectOf(t)
	if why := skippedInDialect[name][t.Name()[strings.LastIndexByte(t.Name(), '/')+1:]]; why != "" {
		skipUntested(t, "in the dialect %s, %s", name, why)
	}
}

// dialectOptions returns the options for a server in the dialect of the test. A real server has its dialect already.
func dialectOptions(t *testing.T, opts []eventstoretest.Option) []eventstoretest.Option {
	t.Helper()
	skipInDialect(t)
	if testenv.TCP.Get() != "" && dialectOf(t) == suiteDialect {
		return opts
	}
	return append([]eventstoretest.Option{withDialect(testDialect(t))}, opts...)
}

// withDialect sets the dialect of the embedded server.
func withDialect(d server.Dialect) eventstoretest.Option {
	return eventstoretest.WithServer(server.Config{Dialect: d})
}

// dialectsOfServers has the name of the dialect of each server.
var dialectsOfServers sync.Map

// recordDialect records the dialect of a server.
func recordDialect(t *testing.T, srv *eventstoretest.Server) {
	t.Helper()
	dialectsOfServers.Store(srv, dialectOf(t))
	t.Cleanup(func() { dialectsOfServers.Delete(srv) })
}

// skipUnknownFrames skips a test that reads or writes frames if they differ too much from those of 4.1 in this
// dialect. The tests of package server and the recordings cover these dialects.
func skipUnknownFrames(tb testing.TB, srv dialer) {
	tb.Helper()
	testDialect, _ := dialectsOfServers.Load(srv)
	name, _ := testDialect.(string)
	if t, ok := tb.(*testing.T); ok && (name == "3.9.3") {
		skipUntested(t, "the test uses frames of version 4.1, and the dialect is %s", name)
	}
}

// A client that only knows the HTTP address must find the only TCP port by gossip over HTTPS. The HTTP server must
// also serve its other resources.
func TestDialectOverTLS(t *testing.T) {
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS() // for its certificate, which is valid for 127.0.0.1
	defer web.Close()
	trusted := x509.NewCertPool()
	trusted.AddCert(web.Certificate())
	trust := &tls.Config{RootCAs: trusted}
	for _, name := range server.DialectNames() {
		d, err := server.ParseDialect(name)
		require.NoError(t, err)
		if !d.TLS {
			continue
		}
		t.Run(name, func(t *testing.T) {
			ctx := testContext(t)
			srv := newServed(t, server.Config{Dialect: d, TLS: &tls.Config{Certificates: web.TLS.Certificates}})
			seed, ok := strings.CutPrefix(srv.HTTPURL(), "https://")
			require.True(t, ok, srv.HTTPURL())
			for _, target := range []string{srv.DirectURL(), "gossip://admin:changeit@" + seed} {
				client, err := eventstore.Connect(ctx, target, eventstore.WithTLS(trust))
				require.NoError(t, err, target)
				_, err = client.Append(ctx, newStream("secure"), eventstore.NoStream, numbered(0, 3))
				require.NoError(t, err, target)
				require.NoError(t, client.Close())
			}
			_, err := eventstore.Connect(ctx, strings.Replace(srv.DirectURL(), "tls://", "tcp://", 1))
			require.Error(t, err, "without TLS")
			a, err := admin.New(srv.HTTPURL(), eventstore.WithTLS(trust), eventstore.WithCredentials("admin", "changeit"))
			require.NoError(t, err)
			gossip, err := a.Gossip(ctx)
			require.NoError(t, err)
			require.Len(t, gossip.Members, 1)
			require.Equal(t, "Leader", gossip.Members[0].State)
		})
	}
}

// A filter must select the same events in the server and in the client, in both directions and for all page sizes.
// The dialect decides which of them filters.
func TestFilters(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	client := srv.Client(t)
	var filtered, plain atomic.Int64
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		switch f.Command {
		case messages.FilteredReadAllEventsForwardCompleted, messages.FilteredReadAllEventsBackwardCompleted:
			filtered.Add(1)
		case messages.ReadAllEventsForwardCompleted, messages.ReadAllEventsBackwardCompleted:
			plain.Add(1)
		default:
		}
		return eventstoretest.Pass
	})
	a, b := newStream("filter-a"), newStream("filter-b")
	var first eventstore.Position
	for i := range 40 {
		stream := []string{a, b}[i%2]
		result, err := client.Append(ctx, stream, eventstore.Any, []eventstore.EventData{{Type: fmt.Sprint("kind", i%3)}})
		require.NoError(t, err)
		if i == 0 {
			first = result.Position
		}
	}
	_, err := client.SetMetadata(ctx, a, eventstore.Any, eventstore.StreamMetadata{MaxCount: 1000})
	require.NoError(t, err)
	for _, c := range []struct {
		name   string
		filter eventstore.Filter
		count  int
	}{
		{"a stream", eventstore.StreamPrefix(a), 20},
		{"two streams", eventstore.StreamPrefix(b, a), 40},
		{"the metadata too", eventstore.StreamRegexp(`^(\$\$)?` + a), 21},
		{"a type", eventstore.EventTypePrefix("kind1"), 13},
		{"types", eventstore.EventTypeRegexp("^kind[02]$"), 27},
		{"no system events", eventstore.ExcludeSystemEvents(), 40},
		{"nothing", eventstore.StreamPrefix(newStream("filter-none")), 0},
	} {
		for _, backward := range []bool{false, true} {
			for _, size := range []int{1, 7, 1000} {
				if backward && size < 1000 && !srv.Embedded() {
					continue // a real server would search its whole log for events that do not exist
				}
				// With resolved links, a page with a link to a forbidden stream fails, such as those of
				// TestLinksToWhatMayNotBeRead.
				opts := []eventstore.ReadOption{c.filter, eventstore.PageSize(size), eventstore.RawLinks()}
				from := eventstore.AtPosition(first)
				if backward {
					opts, from = append(opts, eventstore.Backward()), eventstore.End
				}
				n := 0
				for e, err := range client.ReadAll(ctx, from, opts...) {
					require.NoError(t, err)
					require.True(t, c.filter.Match(e.Event), "%s: %d@%s", c.name, e.Event.Number, e.Event.Stream)
					if e.Position.Commit < first.Commit {
						break
					}
					if slices.Contains([]string{a, b, "$$" + a}, e.Event.Stream) {
						// Other clients write to a real server too.
						n++
					}
				}
				require.Equal(t, c.count, n, "%s, backward %v, pages of %d", c.name, backward, size)
			}
		}
	}
	if srv.Embedded() {
		require.Equal(t, testDialect(t).Filtered, filtered.Load() > 0)
		require.Equal(t, testDialect(t).Filtered, plain.Load() == 0)
	}
}

// The step dialects of .ci/run must list all dialects.
func TestCIRunsEveryDialect(t *testing.T) {
	b, err := os.ReadFile("../../.ci/run")
	require.NoError(t, err)
	require.Contains(t, string(b), "\tfor name in "+strings.Join(server.DialectNames(), " ")+"; do\n")
}
