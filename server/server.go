package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/grpcapi"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/projections"
	"github.com/goeventstore/eventstore/server/internal/store"
	"github.com/goeventstore/eventstore/server/internal/tcp"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// Config says how a server runs. The zero value is a server on a free port of the loopback interface.
type Config struct {
	// TCP is the address for TCP clients. The default is "127.0.0.1:0", a free port of the loopback interface.
	TCP string
	// HTTP is the address for HTTP and gRPC, such as "127.0.0.1:2113". The default is "127.0.0.1:0". With Off there is
	// neither. With Config.TLS the address also accepts TLS. With Dialect.TLS it accepts only TLS.
	HTTP string
	// EnableAtomPubOverHTTP makes the server offer its streams over HTTP, below /streams/. In dialects from 20.10 on
	// they are off without it, as on a real server. Older dialects always offer them.
	EnableAtomPubOverHTTP bool
	// NoAuth switches rights off, as on an insecure real server: each request has the rights of an administrator, with
	// any credentials and without. Official clients need it without TLS, because they send no login then. Use it only if
	// nobody else can reach the addresses of the server.
	NoAuth bool
	// Projections makes the server index all events of user streams, like a real server with its system projections: by
	// category in $ce-CATEGORY, by type in $et-TYPE, the streams in $streams, and the streams of a category in
	// $category-CATEGORY. In dialects from 5.0 on, $bc-ID also has the events with each correlation id. The links follow
	// shortly after their events, see Server.WaitForProjections.
	Projections bool
	// ProjectionsStopped makes the system projections begin stopped, as on a real server without
	// StartStandardProjections. A client can enable them. It has no effect without Projections.
	ProjectionsStopped bool
	// MaxAppendSize is the largest append over gRPC, in bytes, like the option of a real server. It does not apply to
	// TCP. Dialect261 counts the data, the metadata and the types of the events, and accepts up to 256 MiB. The other
	// dialects count only the data, and accept up to 16 MiB less 10,000 bytes. With 0 the limit is 1 MiB, and Dialect261
	// has only the limits of the embedded server, which always apply: 64 MiB, and 32 MiB for several streams.
	MaxAppendSize int
	// MaxAppendEventSize is the largest event over gRPC and HTTP, in bytes. Only Dialect261 has this limit. It must not
	// exceed 16 MiB or MaxAppendSize, and the default is the smaller of these.
	MaxAppendEventSize int
	// DB is the folder of the log. It is created if it does not exist. An event is on disk before its write gets a
	// reply, and the next server with this folder has it. Only one server can use a folder at a time. Without DB the
	// log is in memory, and lost when the server ends.
	//
	// If the file of the log is removed, replaced or shortened while the server runs, the server ends, and Close returns
	// an error that wraps ErrLogRemoved. docs/how-to/restore.md says how to go on.
	DB string
	// Secure is a second address, for TCP clients with TLS. It needs Config.TLS. By default there is no such address.
	Secure string
	// AdvertiseHost is the host name or IP address that clients on other machines connect to. Set it for a server in a
	// container or behind NAT. Gossip and the replies that name the leader have it, with the ports that the server
	// listens on. HTTP requests may use it. The default is the host of the address that the server listens on, or
	// 127.0.0.1 if that is all interfaces. The URLs of a Server or Cluster are for this machine and do not have it.
	AdvertiseHost string
	// AdvertiseHTTPPort and AdvertiseTCPPort replace the ports of Config.HTTP and Config.TCP in gossip, unless they are 0.
	// Set them if the ports are published under other numbers. A cluster cannot have them.
	AdvertiseHTTPPort, AdvertiseTCPPort int
	// AnyHost makes the HTTP API accept requests for any host name, as a real server does. By default it accepts only IP
	// addresses, localhost and AdvertiseHost, so that a web page cannot reach it by DNS rebinding.
	AnyHost bool
	// Dialect chooses the version of a real server that this one behaves like. The default is 4.1.
	Dialect Dialect
	// TLS has the certificate of the server. The lowest version is TLS 1.2, unless TLS.MinVersion is set.
	TLS *tls.Config
	// Logger gets messages about the server and its connections. They never contain event data or passwords. Without a
	// Logger the server logs nothing.
	Logger *slog.Logger
	// Listen opens the listeners. The default is net.Listen.
	Listen func(network, addr string) (net.Listener, error)
	// Now returns the time for new events and for $maxAge. The default is time.Now. It is called by one goroutine at a
	// time and must not block. Heartbeats and timeouts do not use it.
	Now func() time.Time
	// NewID returns ids for events that the server itself writes, for example for soft deletes. The default is
	// uuid.New. It is called by one goroutine at a time and must not block.
	NewID func() uuid.UUID

	node *clusterNode // nil without a cluster
}

// Off is the value of Config.HTTP for a server without HTTP and gRPC.
const Off = "off"

// Server is a running server. Its methods may be called from any goroutine.
type Server struct {
	cfg      *Config
	log      *slog.Logger
	url      string
	listener net.Listener
	secure   net.Listener // nil without Config.Secure
	httpURL  string       // "" without an HTTP side

	core        *core.Node
	users       *users.Service
	groups      *groupservice.Service
	projections *projections.Projector // nil without projections
	tcp         *tcp.Server
	http        *httpapi.Server // nil without an HTTP side
	grpc        *grpcapi.Server
	memory      *held.Memory // of the HTTP side and of gRPC
	cluster     *clusterNode // nil without a cluster

	disk *store.Disk // nil for a log in memory

	stop      chan struct{} // closed by Close
	closeOnce sync.Once
	closeErr  error
	running   sync.WaitGroup // the goroutines of the groups, the projections and watchDisk
}

// Start starts a server. It accepts connections when Start returns. Close ends it.
func Start(cfg Config) (*Server, error) {
	cfg, now := cfg.withDefaults()
	log, err := core.OpenStore(cfg.DB)
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	reportNew(cfg.Logger, log)
	s, err := start(&cfg, log, now)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return s, nil
}

// withDefaults returns the configuration with its defaults, and a clock that any goroutine may call.
func (cfg Config) withDefaults() (Config, func() time.Time) {
	if cfg.TCP == "" {
		cfg.TCP = "127.0.0.1:0"
	}
	if cfg.HTTP == "" {
		cfg.HTTP = "127.0.0.1:0"
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Listen == nil {
		cfg.Listen = net.Listen
	}
	if cfg.NewID == nil {
		cfg.NewID = uuid.New
	}
	if cfg.Now == nil {
		return cfg, time.Now
	}
	return cfg, serialized(cfg.Now)
}

// start starts a server with a store.
func start(cfg *Config, log store.Store, now func() time.Time) (_ *Server, err error) {
	s := &Server{cfg: cfg, log: cfg.Logger, cluster: cfg.node, memory: held.New(held.Limit), stop: make(chan struct{})}
	s.disk, _ = log.(*store.Disk)
	var httpListener net.Listener
	defer func() {
		if err != nil {
			closeListeners(s.listener, s.secure, httpListener)
		}
	}()
	if err = cfg.checkAdvertised(); err != nil {
		return nil, err
	}
	rules := cfg.Dialect.rules()
	if err = cfg.appendLimits(rules); err != nil {
		return nil, err
	}
	var scheme string
	if s.listener, scheme, err = listenTCP(cfg); err != nil {
		return nil, err
	}
	s.url = scheme + dialable(s.listener.Addr().String())
	if err = s.open(cfg, rules, log, now); err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	if s.secure, err = listenSecure(cfg); err != nil {
		return nil, err
	}
	if cfg.HTTP != Off {
		if httpListener, s.httpURL, err = listenHTTP(cfg); err != nil {
			return nil, err
		}
		s.http = httpapi.New(&httpapi.Config{
			Listener: httpListener, URL: s.httpURL, TCPURL: s.url, SecureURL: s.SecureURL(), AnyHost: cfg.AnyHost,
			Advertise: httpapi.Advertise{Host: cfg.AdvertiseHost, HTTPPort: cfg.AdvertiseHTTPPort, TCPPort: cfg.AdvertiseTCPPort},
			Node:      s.core, Users: s.users, Groups: s.groups, Projections: s.projections, Host: (*httpHost)(s),
			Dialect: rules, AtomPub: cfg.EnableAtomPubOverHTTP, Log: cfg.Logger, Memory: s.memory, GRPC: s.grpc,
		})
	}
	s.run()
	s.log.LogAttrs(context.Background(), slog.LevelInfo, "server started", slog.String("url", s.url))
	return s, nil
}

// open makes the parts of the server and connects them. They do not run yet.
func (s *Server) open(cfg *Config, rules *core.Rules, log store.Store, now func() time.Time) (err error) {
	node := &core.Config{
		Dialect: rules, Log: cfg.Logger, Store: log, Now: now, NewID: cfg.NewID, Endpoint: strings.TrimPrefix(s.url, "tcp://"), Stop: s.stop,
		Events: core.Events{First: users.FirstEvents, BeforeScavenge: s.WaitForProjections},
	}
	if s.cluster != nil {
		node.Member = s.cluster.Member
		node.Events.BecameLeader = func() error { return s.groups.Load() }
		node.Events.LostLeadership = func() { s.groups.EndAll() }
	}
	if s.core, err = core.Open(node); err != nil {
		return err
	}
	s.users = users.New(s.core)
	if cfg.NoAuth {
		s.users.SwitchRightsOff()
	}
	if cfg.Projections {
		s.projections = projections.New(s.core)
		if cfg.ProjectionsStopped {
			for _, p := range s.projections.States() {
				s.projections.Switch(p.Name, false)
			}
		}
	}
	s.groups = groupservice.New(s.core)
	clients := &tcp.Config{Node: s.core, Users: s.users, Groups: s.groups, Dialect: rules, Log: cfg.Logger}
	if s.cluster != nil {
		clients.Refuse = s.cluster.refusal
	}
	s.tcp = tcp.New(clients)
	s.grpc = grpcapi.New(&grpcapi.Config{
		Node: s.core, Users: s.users, Groups: s.groups, Projections: s.projections, Host: (*grpcHost)(s), Memory: s.memory,
	})

	s.core.OnCommit(s.users.Committed)
	if s.projections != nil {
		s.core.OnCommit(s.projections.Committed)
	}
	s.core.OnCommit(s.tcp.Committed)
	s.core.OnCommit(s.grpc.Committed)
	s.core.OnCommit(s.groups.Committed)
	if s.cluster != nil {
		return nil // becameLeader loads the groups
	}
	return s.groups.Load()
}

// run starts the goroutines of the server. Connections are accepted last.
func (s *Server) run() {
	s.core.Run()
	if s.projections != nil {
		s.running.Go(s.projections.Run)
	}
	s.running.Go(s.groups.Run)
	if s.disk != nil {
		s.running.Go(s.watchDisk)
	}
	if s.http != nil {
		s.http.Serve()
	}
	s.tcp.Serve(s.listener)
	if s.secure != nil {
		s.tcp.Serve(s.secure)
	}
}

func closeListeners(all ...net.Listener) {
	for _, l := range all {
		if l != nil {
			_ = l.Close()
		}
	}
}

// WaitForProjections waits until the index streams have links to all events that are committed now. Without
// Config.Projections it returns at once. If HoldProjections holds one of these events back, it waits for the release.
func (s *Server) WaitForProjections(ctx context.Context) error {
	if s.projections == nil {
		return nil
	}
	return s.projections.Wait(ctx)
}

// serialized makes a clock safe for use by several goroutines.
func serialized(clock func() time.Time) func() time.Time {
	var mu sync.Mutex
	return func() time.Time {
		mu.Lock()
		defer mu.Unlock()
		return clock()
	}
}

// URL returns the target for TCP clients, such as tcp://127.0.0.1:49152. With Dialect.TLS it begins with tls://.
func (s *Server) URL() string { return s.url }

// AdminURL is URL with the login and the first password of the administrator, such as
// tcp://admin:changeit@127.0.0.1:49152. Pass it to eventstore.Connect. With Dialect.TLS, the client also has to trust
// the certificate in Config.TLS.
func (s *Server) AdminURL() string { return withAdmin(s.url) }

// withAdmin adds the credentials of the administrator to a URL.
func withAdmin(url string) string {
	return strings.Replace(url, "://", "://"+users.AdminLogin+":"+users.FirstPassword+"@", 1)
}

// HTTPURL returns the address of the HTTP API, such as http://127.0.0.1:2113, or "" if Config.HTTP is Off. With
// Dialect.TLS it begins with https://. A target for gRPC has the same host and port, such as
// kurrentdb://admin:changeit@127.0.0.1:2113?tls=false.
func (s *Server) HTTPURL() string { return s.httpURL }

// SecureURL returns the target for TCP clients with TLS, such as tls://127.0.0.1:49153, or "" without Config.Secure.
func (s *Server) SecureURL() string {
	if s.secure == nil {
		return ""
	}
	return "tls://" + dialable(s.secure.Addr().String())
}

// Done returns a channel that is closed when the server begins to end: by Close, or shortly after a request to shut
// down over HTTP. Close waits for the end.
func (s *Server) Done() <-chan struct{} { return s.stop }

// Close ends the server and its connections, and waits for its goroutines. Without Config.DB all events are lost,
// unless Restart follows. Further calls wait for the first one and return the same error.
func (s *Server) Close() error {
	s.closeOnce.Do(func() {
		close(s.stop)
		for _, l := range []net.Listener{s.listener, s.secure} {
			if l == nil {
				continue
			}
			if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
				s.closeErr = errors.Join(s.closeErr, err)
			}
		}
		if s.http != nil {
			s.closeErr = errors.Join(s.closeErr, s.http.Close())
		}
		s.tcp.Close()
		s.running.Wait()
		s.closeErr = errors.Join(s.closeErr, s.saveRemoved(), s.core.Close())
		s.log.LogAttrs(context.Background(), slog.LevelInfo, "server closed", slog.String("url", s.url))
	})
	return s.closeErr
}

// checkAdvertised returns an error if the advertised host has a port or a scheme, or an advertised port is not valid.
func (cfg *Config) checkAdvertised() error {
	for _, port := range []int{cfg.AdvertiseHTTPPort, cfg.AdvertiseTCPPort} {
		if port < 0 || port > math.MaxUint16 {
			return fmt.Errorf("Config.AdvertiseHTTPPort and AdvertiseTCPPort must be from 0 to 65535, got %d", port)
		}
		if port != 0 && cfg.node != nil {
			return errors.New("Config.AdvertiseHTTPPort and AdvertiseTCPPort must be 0 in a cluster, because each node has other ports")
		}
	}
	host := cfg.AdvertiseHost
	if strings.ContainsAny(host, "/@[] \t\n") || (strings.Contains(host, ":") && net.ParseIP(host) == nil) {
		return fmt.Errorf("Config.AdvertiseHost must be a host name or an IP address without a port, got %q", host)
	}
	return nil
}

// dialable replaces an address that stands for all interfaces by one that a client on this machine can dial.
func dialable(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}
