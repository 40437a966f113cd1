package main

import (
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

// listeners accept the connections of clients and health checks. One that the settings switch off is nil.
type listeners struct {
	grpc, http, manager, health net.Listener
	scheme                      string // of http
}

func (s *serve) listen(ctx context.Context, cfg *settings) (*listeners, error) {
	l := &listeners{scheme: "http://"}
	if cfg.tls.pair != nil {
		l.scheme = "https://"
	}
	if s.Health == "" {
		s.Health = net.JoinHostPort(cfg.address, "8558")
	}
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

// addresses returns the addresses of all ports: for gRPC, for HTTP, of the manager, and for health checks.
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

// close is for listeners without a server. For others it has no effect.
func (l *listeners) close() {
	for _, opened := range []net.Listener{l.grpc, l.http, l.manager, l.health} {
		if opened != nil {
			_ = opened.Close()
		}
	}
}

// stopTimeout is how long the program waits for clients after the last request. Those that watch the health would stay.
const stopTimeout = time.Second

// maxCommand is the size of the largest gRPC request, unless states may be larger. It is the default of gRPC.
const maxCommand = 4 << 20

// api has the servers for clients.
type api struct {
	service *chief.Service
	grpc    *grpc.Server
	manager *grpc.Server // nil if the manager has no port of its own
	http    *http.Server
}

// newAPI creates the servers. Later code can add services to the gRPC servers before start is called.
func newAPI(service *chief.Service, state *health.Server, cfg *settings, reports *telemetry, log *slog.Logger) *api {
	a := &api{service: service}
	limit := grpc.MaxRecvMsgSize(messageLimit(maxCommand, cfg.maxState))
	a.grpc = newGRPCServer(state, cfg.tls.port(cfg.tls.clientCA, log), append(slices.Concat(reports.server, service.ServerOptions()), limit))
	service.Register(a.grpc) // with reflection
	if cfg.managerAddress != "" {
		a.manager = newGRPCServer(state, cfg.tls.port(cfg.tls.managerCA, log), slices.Clone(reports.server))
		service.Register(onlyReflection{a.manager})
	}
	resolvConf, _ := os.ReadFile("/etc/resolv.conf") // not every system has it
	allowed := slices.Concat(privateHosts, serviceHosts(resolvConf), cfg.httpHosts, hosts{strings.ToLower(cfg.httpAddress)})
	a.http = &http.Server{
		Handler: allowed.check(reports.traceRequests(service.HTTPHandler())), TLSConfig: cfg.tls.port(cfg.tls.clientCA, log),
		ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 2 * time.Minute, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	return a
}

// newGRPCServer returns a server with the health service. security is nil without TLS.
func newGRPCServer(state *health.Server, security *tls.Config, options []grpc.ServerOption) *grpc.Server {
	if security != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(security)))
	}
	s := grpc.NewServer(append(options,
		// Subscriptions can be silent for hours. Clients may check their connections, and the server finds those that
		// are dead.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
	)...)
	grpc_health_v1.RegisterHealthServer(s, state)
	return s
}

// onlyReflection takes only the reflection from chief.Service.Register. It describes the services of the manager too.
type onlyReflection struct{ server *grpc.Server }

// RegisterService implements grpc.ServiceRegistrar.
func (r onlyReflection) RegisterService(service *grpc.ServiceDesc, implementation any) {
	if strings.HasPrefix(service.ServiceName, "grpc.reflection.") {
		r.server.RegisterService(service, implementation)
	}
}

// GetServiceInfo returns the services that the reflection can describe.
func (r onlyReflection) GetServiceInfo() map[string]grpc.ServiceInfo {
	services := r.server.GetServiceInfo()
	delete(services, folderService)
	return services
}

// start accepts requests. When a server ends, failed gets the reason.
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

// stop ends the servers after the requests in progress. New ones fail with UNAVAILABLE.
func (a *api) stop(ctx context.Context) {
	servers := []*grpc.Server{a.grpc}
	if a.manager != nil {
		servers = append(servers, a.manager)
	}
	var draining sync.WaitGroup
	for _, s := range servers {
		draining.Go(s.GracefulStop) // tells the clients to connect to another process
	}
	_ = a.service.Close() // always nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	for _, s := range servers {
		defer context.AfterFunc(ctx, s.Stop)()
	}
	_ = a.http.Shutdown(ctx)
	_ = a.http.Close()
	draining.Wait()
}
