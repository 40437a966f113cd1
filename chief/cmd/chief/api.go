package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/server"
)

// listeners holds the open ports of chief serve. The field of a disabled port is nil.
type listeners struct {
	grpc, http, manager, health net.Listener
	scheme                      string // the URL prefix of the HTTP API: "http://" or "https://"
}

func (s *serve) listen(ctx context.Context, cfg *settings) (*listeners, error) {
	l := &listeners{scheme: "http://"}
	if cfg.tls.pair != nil {
		l.scheme = "https://"
	}
	s.Health = cmp.Or(s.Health, net.JoinHostPort(cfg.address, "8558"))

	for _, port := range []struct {
		used          bool
		listener      *net.Listener
		addr, setting string
	}{
		{cfg.grpc, &l.grpc, net.JoinHostPort(cfg.address, strconv.Itoa(cfg.port)), "COS_PORT"},
		{cfg.http, &l.http, net.JoinHostPort(cfg.httpAddress, strconv.Itoa(cfg.httpPort)), "COS_HTTP_PORT"},
		{cfg.managerAddress != "", &l.manager, cfg.managerAddress, "CHIEF_MANAGER_ADDRESS"},
		{s.Health != server.Off, &l.health, s.Health, "--health"},
	} {
		if !port.used {
			continue
		}

		opened, err := (&net.ListenConfig{}).Listen(ctx, "tcp", port.addr)
		if err != nil {
			l.close()
			if sockerr.IsAddressInUse(err) {
				err = fmt.Errorf("%w: choose another port with %s, or 0 for any free port", err, port.setting)
			}
			return nil, err
		}
		*port.listener = opened
	}
	return l, nil
}

// addresses returns the addresses of the open ports in this order: gRPC, HTTP API, manager, health checks.
func (l *listeners) addresses() (texts []string) {
	for _, port := range []struct {
		scheme   string
		listener net.Listener
	}{{"", l.grpc}, {l.scheme, l.http}, {"", l.manager}, {"http://", l.health}} {
		if port.listener != nil {
			texts = append(texts, port.scheme+port.listener.Addr().String())
		}
	}
	return texts
}

// close releases the ports in case startup failed before a server took them over. Closing a port twice is harmless.
func (l *listeners) close() {
	for _, opened := range []net.Listener{l.grpc, l.http, l.manager, l.health} {
		if opened != nil {
			_ = opened.Close()
		}
	}
}

// stopTimeout is how long shutdown waits for clients to disconnect after the last request. Without a limit, a client
// that streams health updates would block shutdown forever.
const stopTimeout = time.Second

// maxCommand is the default size limit for an incoming gRPC request, the same as in gRPC itself. The server uses a
// higher limit if it is configured to store larger states.
const maxCommand = 4 << 20

// api holds the gRPC and HTTP servers that clients call.
type api struct {
	service *chief.Service
	grpc    *grpc.Server
	manager *grpc.Server // serves admin requests; nil unless they have a separate port
	http    *http.Server
}

// newAPI creates the servers without starting them, so the caller can still register more gRPC services.
func newAPI(service *chief.Service, state *health.Server, cfg *settings, tel *telemetry, log *slog.Logger) *api {
	a := &api{service: service}
	limit := grpc.MaxRecvMsgSize(messageLimit(maxCommand, cfg.service.MaxStateBytes))
	a.grpc = newGRPCServer(state, cfg.tls.port(cfg.tls.clientCA, log), append(slices.Concat(tel.server, service.ServerOptions()), limit))
	service.Register(a.grpc) // also registers gRPC reflection

	if cfg.managerAddress != "" {
		a.manager = newGRPCServer(state, cfg.tls.port(cfg.tls.managerCA, log), slices.Clone(tel.server))
		service.Register(onlyReflection{a.manager})
	}

	resolvConf, _ := os.ReadFile("/etc/resolv.conf") // the file is optional: some systems do not have it
	allowed := slices.Concat(privateHosts, serviceHosts(resolvConf), cfg.httpHosts, hosts{strings.ToLower(cfg.httpAddress)})
	a.http = &http.Server{
		Handler:           allowed.check(tel.traceRequests(service.HTTPHandler())),
		TLSConfig:         cfg.tls.port(cfg.tls.clientCA, log),
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       2 * time.Minute,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	return a
}

// newGRPCServer returns a gRPC server that answers health checks. It uses TLS unless security is nil.
func newGRPCServer(state *health.Server, security *tls.Config, options []grpc.ServerOption) *grpc.Server {
	if security != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(security)))
	}

	s := grpc.NewServer(append(options,
		// A subscription can be idle for hours, so allow clients to send keepalive pings. The server pings too, to
		// detect dead connections.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
	)...)
	grpc_health_v1.RegisterHealthServer(s, state)
	return s
}

// onlyReflection registers the gRPC reflection service and ignores all other services. This gives the manager port
// chief's reflection, which also describes the admin services, without accepting commands there.
type onlyReflection struct{ server *grpc.Server }

// RegisterService implements grpc.ServiceRegistrar.
func (r onlyReflection) RegisterService(service *grpc.ServiceDesc, implementation any) {
	if strings.HasPrefix(service.ServiceName, "grpc.reflection.") {
		r.server.RegisterService(service, implementation)
	}
}

// GetServiceInfo lists the services for gRPC reflection. It omits the backup service, which reflection cannot describe.
func (r onlyReflection) GetServiceInfo() map[string]grpc.ServiceInfo {
	services := r.server.GetServiceInfo()
	delete(services, folderService)
	return services
}

// start serves each open API port in a goroutine. When a server stops, its error is sent to failed.
func (a *api) start(l *listeners, failed chan<- error) {
	if l.grpc != nil {
		go func() { failed <- a.grpc.Serve(l.grpc) }()
	}
	if l.manager != nil {
		go func() { failed <- a.manager.Serve(l.manager) }()
	}
	if web := l.http; web != nil {
		if a.http.TLSConfig != nil {
			web = tls.NewListener(web, a.http.TLSConfig)
		}
		go func() { failed <- a.http.Serve(web) }()
	}
}

// stop shuts the servers down after the requests in progress have finished. New requests fail with UNAVAILABLE.
func (a *api) stop(ctx context.Context) {
	servers := []*grpc.Server{a.grpc}
	if a.manager != nil {
		servers = append(servers, a.manager)
	}

	var draining sync.WaitGroup
	for _, s := range servers {
		draining.Go(s.GracefulStop) // asks the clients to reconnect to another process
	}
	_ = a.service.Close() // Close never fails

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	for _, s := range servers {
		defer context.AfterFunc(ctx, s.Stop)()
	}
	_ = a.http.Shutdown(ctx)
	_ = a.http.Close()
	draining.Wait()
}
