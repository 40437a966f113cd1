//go:build unix

package proxies_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// program is a real proxy.
type program struct {
	name     string
	args     []string // before the file with the configuration
	reload   syscall.Signal
	around   string // the rest of the file, with %s for the part that a user writes
	defaults string // the least part that passes gRPC
	timedOut string // is in its output after it has ended a silent call
}

var nginx = program{
	name: "nginx", args: []string{"-e", "stderr", "-c"}, reload: syscall.SIGHUP,
	around: `daemon off; error_log stderr; pid FOLDER/nginx.pid; events {}
http {
	access_log off;
	client_body_temp_path FOLDER/1; proxy_temp_path FOLDER/2; fastcgi_temp_path FOLDER/3; uwsgi_temp_path FOLDER/4; scgi_temp_path FOLDER/5;
	%s
}`,
	defaults: `server { listen 2113 http2; location / { grpc_pass grpc://kurrentdb.internal:2113; } }`,
	timedOut: "timed out",
}

var haproxy = program{
	name: "haproxy", args: []string{"-W", "-db", "-f"}, reload: syscall.SIGUSR2,
	// HAProxy sets no timeouts by default, so these come from the configuration in Debian's package.
	around: `defaults
	mode http
	timeout connect 5000
	timeout client 50000
	timeout server 50000
	log stderr format raw local0
	option httplog
	option dontlog-normal
%s
`,
	defaults: `listen kurrentdb
	bind :2113 proto h2
	server node kurrentdb.internal:2113 proto h2`,
	timedOut: " sD-- ",
}

func TestBehindRealProxies(t *testing.T) {
	if testenv.Proxies.Get() == "" {
		t.Skipf("NOT TESTED: it takes three minutes, and needs nginx and HAProxy; set %s=1", testenv.Proxies)
	}
	var running sync.WaitGroup // t.Parallel would run only as many as there are processors, and they mostly wait
	defer running.Wait()
	for name, s := range map[string]setup{
		"nginx with its defaults":   {program: nginx},
		"nginx without pings":       {program: nginx, withoutPings: true, timesOut: true},
		"nginx as in the manual":    {program: nginx, asInManual: true},
		"haproxy with its defaults": {program: haproxy, timesOut: true},
		"haproxy as in the manual":  {program: haproxy, asInManual: true},
	} {
		running.Go(func() { t.Run(name, s.test) })
	}
}

type setup struct {
	program
	asInManual   bool // with TLS on both sides
	withoutPings bool // of the server, which restart the timers of nginx. A service mesh does not pass them on
	timesOut     bool // the proxy ends calls
}

// fromManual returns the block of docs/how-to/proxy.md whose language is the name of the program.
func (p program) fromManual(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/how-to/proxy.md")
	require.NoError(t, err)
	_, block, found := strings.Cut(string(page), "```"+p.name+"\n")
	require.True(t, found)
	block, _, _ = strings.Cut(block, "```")
	return block
}

func (s setup) test(t *testing.T) {
	t.Helper()
	p := s.program
	config, folder, front := p.defaults, t.TempDir(), freeport.Address(t)
	target := "kurrentdb://admin:changeit@" + front + "?tls=false"
	var cfg server.Config
	var opts []eventstore.Option
	if s.asInManual {
		config, cfg.TLS = p.fromManual(t), writeCertificate(t, folder)
		target, opts = strings.Replace(target, "tls=false", "tlsCAFile="+filepath.Join(folder, "ca.crt"), 1), append(opts, eventstore.WithTLS(cfg.TLS))
	}
	back, direct := startServer(t, cfg, opts...)
	if s.withoutPings {
		back = startMesh(t, back)
	}
	config = strings.NewReplacer(
		"kurrentdb.internal:2113", back, "listen 2113", "listen "+front, "bind :2113", "bind "+front, "/etc/kurrentdb", folder, "FOLDER", folder,
	).Replace(fmt.Sprintf(p.around, config))
	require.Contains(t, config, front, "the proxy must listen only on the loopback interface")
	process, output := p.start(t, folder, config)
	require.Eventually(t, func() bool {
		nc, err := new(net.Dialer).DialContext(t.Context(), "tcp", front)
		return err == nil && nc.Close() == nil
	}, 30*time.Second, 50*time.Millisecond)
	runApplication(t, direct, func() { assert.NoError(t, process.Signal(p.reload)) }, 20, 250*time.Millisecond, target)
	require.Equal(t, s.timesOut, strings.Contains(output.String(), p.timedOut))
}

// start starts the proxy, and ends it with the test.
func (p program) start(t *testing.T, folder, config string) (*os.Process, *locked.Text) {
	t.Helper()
	path, err := exec.LookPath(p.name)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + p.name)
	}
	require.NoError(t, err, "install the package %s", p.name)
	file := filepath.Join(folder, p.name+".conf")
	require.NoError(t, os.WriteFile(file, []byte(config), 0o600))
	cmd, output := exec.Command(path, append(slices.Clone(p.args), file)...), new(locked.Text) //nolint:noctx // the cleanup ends it
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = output, output, &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		assert.NoError(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)) // with its workers
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("the output of %s:\n%s", p.name, output)
		}
	})
	return cmd.Process, output
}

// startMesh returns the address of a further proxy for the server, which has no limits and sends no pings.
func startMesh(t *testing.T, addr string) string {
	t.Helper()
	mesh := grpcproxy.Start(t, new(net.Dialer).DialContext, addr, grpcproxy.Limits{})
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			mesh.Serve(nc)
		}
	}()
	return l.Addr().String()
}

// writeCertificate writes the files that the manual names. They have one certificate, which the result serves and trusts.
func writeCertificate(t *testing.T, folder string) *tls.Config {
	t.Helper()
	cert, key := certs.New(t, "kurrentdb.internal")
	for name, content := range map[string][]byte{"ca.crt": cert, "proxy.pem": slices.Concat(cert, key)} {
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), content, 0o600))
	}
	pair, err := tls.X509KeyPair(cert, key)
	require.NoError(t, err)
	trusted := x509.NewCertPool()
	trusted.AddCert(pair.Leaf)
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: trusted, MinVersion: tls.VersionTLS12}
}
