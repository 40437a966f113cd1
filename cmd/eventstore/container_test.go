package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// image runs the commands of the Dockerfile as processes. A directory stands for the root of the container, and free ports
// of the loopback interface for its addresses.
type image struct {
	root               string
	entrypoint, health []string // without the program
}

// newImage returns an image with these variables.
func newImage(t *testing.T, variables string) *image {
	t.Helper()
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "KURRENTDB_") || strings.HasPrefix(name, "EVENTSTORE_") {
			t.Setenv(name, "")
		}
	}
	for pair := range strings.FieldsSeq(variables) {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	text, err := os.ReadFile("Dockerfile")
	require.NoError(t, err)
	i := &image{root: t.TempDir()}
	command := func(instruction string) (args []string) {
		found := regexp.MustCompile(`(?m)^` + instruction + ` (\[.*\])\r?$`).FindSubmatch(text)
		require.NotNil(t, found, instruction)
		require.NoError(t, json.Unmarshal(found[1], &args))
		require.Equal(t, "/eventstore", args[0])
		for k, arg := range args {
			if strings.HasPrefix(arg, "0.0.0.0:") {
				args[k] = "127.0.0.1:0"
			} else if before, ok := strings.CutSuffix(arg, "/"); ok {
				args[k] = before + i.root
			}
		}
		return args[1:]
	}
	i.entrypoint, i.health = command("ENTRYPOINT"), command("HEALTHCHECK .* CMD")
	for _, dir := range regexp.MustCompile(`(?m)^WORKDIR (/lib/\w+)`).FindAllSubmatch(text, -1) {
		require.NoError(t, os.MkdirAll(filepath.Join(i.root, "var", string(dir[1])), 0o700))
	}
	return i
}

func (i *image) start(t *testing.T, args ...string) *process {
	t.Helper()
	return start(t, slices.Concat(i.entrypoint[1:], args)...)
}

func (i *image) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(i.root, name)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

// check runs the health check, as if process 1 had these arguments after the entry point.
func (i *image) check(t *testing.T, args ...string) (code int, stderr string) {
	t.Helper()
	i.write(t, "proc/1/cmdline", strings.Join(slices.Concat([]string{"/sbin/init", "--", "/eventstore"}, i.entrypoint, args), "\x00")+"\x00")
	code, _, stderr = runProgram(t, i.health...)
	return code, stderr
}

func (p *process) port(t *testing.T) string {
	t.Helper()
	u, err := url.Parse(p.http)
	require.NoError(t, err)
	return u.Port()
}

// anonymous connects with the connection string of the Testcontainers modules.
func (p *process) anonymous(t *testing.T) *eventstore.Client {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), "kurrentdb://127.0.0.1:"+p.port(t)+"?tls=false")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// statusByName returns the status of a request from another container.
func (p *process) statusByName(t *testing.T, path string) int {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.http+path, http.NoBody)
	require.NoError(t, err)
	r.Host = "kurrentdb.db:2113"
	reply, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, reply.Body.Close())
	return reply.StatusCode
}

// awaitCategory waits for the link to the event of useFully.
func awaitCategory(t *testing.T, c *eventstore.Client) {
	t.Helper()
	require.Eventually(t, func() bool {
		_, err := c.ReadEvent(t.Context(), "$ce-order", eventstore.Start)
		return err == nil
	}, time.Minute, time.Millisecond)
}

func TestTheImageInTestcontainers(t *testing.T) {
	const nodeAndDotNet = "KURRENTDB_CLUSTER_SIZE=1 KURRENTDB_RUN_PROJECTIONS=All KURRENTDB_START_STANDARD_PROJECTIONS=true KURRENTDB_INSECURE=true"
	for module, variables := range map[string]string{
		"Node and .NET": nodeAndDotNet,
		"EventStoreDB":  strings.ReplaceAll(nodeAndDotNet, "KURRENTDB", "EVENTSTORE"),
		"Go":            "KURRENTDB_INSECURE=true",
	} {
		t.Run(module, func(t *testing.T) {
			i := newImage(t, variables)
			p := i.start(t)
			code, stderr := i.check(t, "--http", "127.0.0.1:"+p.port(t))
			require.Zero(t, code, stderr)
			require.Equal(t, http.StatusNoContent, p.statusByName(t, "/health/live"))
			require.Equal(t, http.StatusOK, p.statusByName(t, "/info"))
			require.Contains(t, get(t, p.http+"/info"), `"dbVersion": "26.1`)
			c := p.anonymous(t)
			useFully(t, c)
			if module != "Go" {
				awaitCategory(t, c)
			}
			require.FileExists(t, filepath.Join(i.root, "var", "lib", "kurrentdb", "eventstore.db"))
		})
	}
}

func TestTheImageInAComposeFile(t *testing.T) {
	i := newImage(t, `EVENTSTORE_ENABLE_EXTERNAL_TCP=true EVENTSTORE_ADVERTISE_HOST_TO_CLIENT_AS=localhost EVENTSTORE_ADVERTISE_HTTP_PORT_TO_CLIENT_AS=2114
		EVENTSTORE_ADVERTISE_TCP_PORT_TO_CLIENT_AS=1114 EVENTSTORE_MAX_APPEND_SIZE=2000 EVENTSTORE_MAX_APPEND_EVENT_SIZE=1000 EVENTSTORE_LICENSING__LICENSE_KEY=s3cret`)
	i.write(t, "proc/self/mountinfo", "2 1 8:1 /volumes/events /var/lib/eventstore rw - ext4 /dev/sda1 rw\n")
	args := strings.Fields("--insecure --run-projections=All --enable-atom-pub-over-http")
	p := i.start(t, args...)
	gossip := get(t, p.http+"/gossip")
	for _, want := range []string{`"httpEndPointIp": "localhost"`, `"httpEndPointPort": 2114`, `"externalTcpPort": 1114`} {
		require.Contains(t, gossip, want)
	}
	c := p.anonymous(t)
	useFully(t, c)
	for _, sizes := range [][]int{{1500}, {900, 900, 900}} {
		var events []eventstore.EventData
		for _, size := range sizes {
			events = append(events, eventstore.EventData{Type: "t", Data: make([]byte, size)})
		}
		_, err := c.Append(t.Context(), "large", eventstore.Any, events)
		require.Error(t, err, sizes)
	}
	require.NotContains(t, get(t, p.http+"/projections/any"), "Running")
	manager, err := admin.New(p.http)
	require.NoError(t, err)
	require.NoError(t, manager.EnableProjection(t.Context(), "$by_category"))
	awaitCategory(t, c)

	p.end(t, os.Kill)
	require.Contains(t, p.stderr.String(), "ignored=EVENTSTORE_LICENSING__LICENSE_KEY")
	require.NotContains(t, p.stderr.String(), "s3cret")
	require.FileExists(t, filepath.Join(i.root, "var", "lib", "eventstore", "eventstore.db"))
	require.Equal(t, http.StatusOK, i.start(t, args...).statusByName(t, "/streams/order-7?format=json"))
}

func TestTheImageWithTLS(t *testing.T) {
	cert, key := certificateOf(t, "UTF-16")
	i := newImage(t, "KURRENTDB_MEM_DB=true")
	t.Setenv("KURRENTDB_CERTIFICATE_FILE", cert)
	t.Setenv("KURRENTDB_CERTIFICATE_PRIVATE_KEY_FILE", key)
	p := i.start(t)
	code, stderr := i.check(t, "--node-port", p.port(t))
	require.Zero(t, code, stderr)
	target := "kurrentdb://127.0.0.1:" + p.port(t) + "?tlsCAFile=" + url.QueryEscape(cert)
	useFully(t, connect(t, target, ""))
	c, err := eventstore.Connect(t.Context(), target)
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	_, err = c.AppendOne(t.Context(), "order-7", eventstore.Any, eventstore.JSONEvent("placed", nil))
	require.ErrorIs(t, err, eventstore.ErrAccessDenied)
}

func TestTheImageGeneratesACertificateForDev(t *testing.T) {
	i := newImage(t, "KURRENTDB_MEM_DB=true KURRENTDB_DEV=true")
	p := i.start(t)
	code, stderr := i.check(t, "--node-port", p.port(t))
	require.Zero(t, code, stderr)
	useFully(t, connect(t, "kurrentdb://127.0.0.1:"+p.port(t)+"?tlsVerifyCert=false", ""))
}

func TestTheImageWithoutSettingsIsServe(t *testing.T) {
	i := newImage(t, "KURRENTDB_SERVICE_HOST=10.0.0.1")
	p := i.start(t)
	require.Contains(t, get(t, p.http+"/info"), `"esVersion": "4.1`)
	useFully(t, p.anonymous(t))
	require.Equal(t, http.StatusOK, p.statusByName(t, "/health/ready"))
	require.Equal(t, http.StatusBadRequest, p.statusByName(t, "/info"))
	require.NoFileExists(t, filepath.Join(i.root, "var", "lib", "kurrentdb", "eventstore.db"))

	db := t.TempDir()
	require.Contains(t, get(t, i.start(t, "--dialect", "26.1", "--db", db).http+"/info"), "26.1")
	require.FileExists(t, filepath.Join(db, "eventstore.db"))
}

func TestServeIgnoresTheVariablesOfTheVendor(t *testing.T) {
	t.Setenv("KURRENTDB_INSECURE", "true")
	t.Setenv("KURRENTDB_CLUSTER_SIZE", "3")
	p := start(t, "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")
	require.Contains(t, get(t, p.http+"/info"), `"esVersion": "4.1`)
}

func TestTheImageRefusesToStart(t *testing.T) {
	i := newImage(t, "")
	i.write(t, "var/lib/kurrentdb/writer.chk", "")
	for args, want := range map[string]struct {
		code int
		text string
	}{
		"--insecure --cluster-size 3":   {exitUsage, "--cluster-size can only be 1"},
		"--certificate-password s3cret": {exitUsage, "--certificate-password is not supported"},
		"--insecure esdb://a:s3cret@db": {exitUsage, "--insecure must be true or false"},
		"--insecure":                    {exitFailed, "contains the database of a real server"},
	} {
		code, stdout, stderr := runProgram(t, slices.Concat(i.entrypoint, strings.Fields(args))...)
		require.Equal(t, want.code, code, stderr)
		require.Empty(t, stdout)
		require.Contains(t, stderr, want.text)
		require.NotContains(t, stderr, "s3cret")
	}
}

func TestTheHealthCheckFollowsTheVariablesAndFails(t *testing.T) {
	var status atomic.Int64
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(int(status.Load())) }))
	defer web.Close()
	i := newImage(t, "KURRENTDB_INSECURE=true KURRENTDB_NODE_PORT="+(&process{http: web.URL}).port(t))
	i.write(t, "proc/1/cmdline", "sh\x00start.sh\x00")
	for reply, want := range map[int64]int{http.StatusOK: 0, http.StatusServiceUnavailable: exitFailed} {
		status.Store(reply)
		code, _, stderr := runProgram(t, i.health...)
		require.Equal(t, want, code, stderr)
	}
}

func TestTheImageRejectsAnEmptyDirectory(t *testing.T) {
	for _, variables := range []string{"", "KURRENTDB_INSECURE=true"} {
		code, _, stderr := runProgram(t, slices.Concat(newImage(t, variables).entrypoint, []string{"--db", ""})...)
		require.Equal(t, exitUsage, code, variables)
		require.Contains(t, stderr, "--db is empty")
	}
}
