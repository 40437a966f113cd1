package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"syscall"

	"github.com/goeventstore/eventstore/server"
)

// serve is the command serve.
type serve struct {
	TCP           string `name:"tcp" default:"127.0.0.1:1113" placeholder:"ADDR" help:"Address for TCP clients (default: ${default}). Port 0 is any free port."`
	HTTP          string `name:"http" default:"127.0.0.1:2113" placeholder:"ADDR" help:"Address for HTTP and gRPC (default: ${default})."`
	Secure        string `placeholder:"ADDR" help:"Address for TCP clients with TLS. Needs a certificate (default: 127.0.0.1:1115)."`
	Page          string `placeholder:"ADDR" help:"Address of the web page that shows the events, or off (default: a free port of 127.0.0.1). The log and a terminal show it. With this flag, scripts get it as the last line."`
	Advertise     string `name:"advertise-host" placeholder:"HOST" help:"Host name or IP address that clients on other machines connect to, for a server in a container. The server names it in gossip, and accepts it in HTTP requests."`
	AdvertiseHTTP uint16 `name:"advertise-http-port" placeholder:"PORT" help:"Port in gossip for HTTP and gRPC, if that of --http is published under another number."`
	AdvertiseTCP  uint16 `name:"advertise-tcp-port" placeholder:"PORT" help:"Port in gossip for TCP, if that of --tcp is published under another number."`
	AnyHost       bool   `name:"any-host" help:"Accept HTTP requests for any host name, as a real server does. A web page can then reach the server by DNS rebinding."`
	TLSCert       string `name:"tls-cert" placeholder:"FILE" help:"Certificate of the server, as a PEM file."`
	TLSKey        string `name:"tls-key" placeholder:"FILE" help:"Private key of the certificate, as a PEM file."`
	DB            string `name:"db" placeholder:"DIR" help:"Folder to store the events in. Without it they are in memory only, and are lost at the end."`
	Cluster       int    `placeholder:"N" help:"Run a cluster of N nodes in this process, for tests and demos. The events are in memory only. The ports of each node are 10 higher than those of the node before."`
	Dialect       string `default:"4.1" placeholder:"NAME" help:"Behave like this version of EventStoreDB or KurrentDB: 3.9.3, 3.9.4, 4.1, 5.0, 20.10, 21.10, 22.6, 23.10 or 26.1. Any other version, such as 22.10.5, selects the one that is most like it (default: ${default})."`
	Projections   string `enum:"none,system,stopped" default:"none" placeholder:"KIND" help:"Projections to run: none, or system for the streams $$ce-, $$et-, $$streams and $$category-, and in dialects from 5.0 on also $$bc-. With stopped they wait until a client enables them (default: ${default})."`
	MaxAppend     int    `name:"max-append-size" placeholder:"BYTES" help:"Largest append over gRPC (default: that of the dialect)."`
	MaxEvent      int    `name:"max-append-event-size" placeholder:"BYTES" help:"Largest event over gRPC and HTTP, in the dialect 26.1 (default: 16 MiB, or --max-append-size if that is less)."`
	AtomPub       bool   `name:"enable-atom-pub-over-http" help:"Offer the streams over HTTP also with a dialect from 20.10 on. Older dialects always offer them."`
	Log           string `enum:"text,json,off" default:"text" placeholder:"FORMAT" help:"Format of the log on the standard error: text, json or off (default: ${default})."`
	NoAuth        bool   `name:"no-auth" help:"Switch rights off: each request may do everything, without a login. Official clients need it without TLS."`
	Insecure      bool   `help:"Allow connections from other machines without TLS, with the default passwords or with --no-auth, and dialects with TLS without a certificate."`
	Container     string `hidden:"" placeholder:"ROOT" help:"Read the settings of the vendor's image, in a container with this root folder. The Dockerfile sets it."`

	dialect server.Dialect
	ignored []string // settings of the container
}

// Help is called by kong. It is the text below the summary.
func (*serve) Help() string {
	return "The server prints its addresses when it is ready. Its users are admin and ops, both with the password " +
		"changeit. With the default flags, this program and the Go library connect over gRPC or TCP:\n\n" +
		"  kurrentdb://admin:changeit@127.0.0.1:2113?tls=false\n" +
		"  tcp://admin:changeit@127.0.0.1:1113\n\n" +
		"Official clients send no login without TLS. For them, use eventstore dev, or add --no-auth and connect to:\n\n" +
		"  kurrentdb://127.0.0.1:2113?tls=false"
}

// maxNodes is how many nodes a cluster may have.
const maxNodes = 9

// defaultSecure is the address for TLS when there is a certificate and --tcp does not use TLS.
const defaultSecure = "127.0.0.1:1115"

// Validate is called by kong. An error says that the command line is wrong.
func (s *serve) Validate() (err error) {
	if s.dialect, err = server.ParseDialect(s.Dialect); err != nil {
		return fmt.Errorf("--dialect: %w", err)
	}
	certified := s.TLSCert != ""
	switch {
	case s.Cluster < 0 || s.Cluster > maxNodes:
		return fmt.Errorf("--cluster must be 1 to %d, got %d", maxNodes, s.Cluster)
	case s.Cluster > 0 && s.DB != "":
		return errors.New("--cluster and --db cannot be used together: a cluster has its events in memory")
	case s.Cluster > 0 && (s.AdvertiseHTTP != 0 || s.AdvertiseTCP != 0):
		return errors.New("--cluster cannot be used with --advertise-http-port or --advertise-tcp-port: publish its ports under their own numbers")
	case certified != (s.TLSKey != ""):
		return errors.New("--tls-cert and --tls-key must be used together")
	case s.Secure != "" && !certified:
		return errors.New("--secure needs --tls-cert and --tls-key")
	case s.dialect.TLS && !certified && s.Insecure:
		s.dialect.TLS = false
	case s.dialect.TLS && !certified:
		return fmt.Errorf("--dialect %s uses TLS on every port: set --tls-cert and --tls-key, or --insecure to run without TLS", s.Dialect)
	case s.dialect.TLS && s.Secure != "":
		return fmt.Errorf("--secure cannot be used with --dialect %s, because --tcp uses TLS already", s.Dialect)
	case certified && !s.dialect.TLS && s.Secure == "":
		s.Secure = defaultSecure
	}
	for _, l := range s.listeners() {
		if err := s.checkAddress(l); err != nil {
			return fmt.Errorf("%s: %w", l.flag, err)
		}
	}
	return nil
}

// Run runs the server until ctx ends or the server is shut down over HTTP.
func (s *serve) Run(ctx context.Context, std streams) error {
	log := logger(s.Log, std.err, slog.LevelInfo)
	secure, err := loadCertificate(s.TLSCert, s.TLSKey, log)
	if err != nil {
		return err
	}
	cfg := server.Config{
		TCP: s.TCP, HTTP: s.HTTP, Secure: s.Secure, TLS: secure, DB: s.DB, Dialect: s.dialect, NoAuth: s.NoAuth, Logger: log,
		Projections: s.Projections != "none", ProjectionsStopped: s.Projections == "stopped", EnableAtomPubOverHTTP: s.AtomPub,
		AdvertiseHost: s.Advertise, AdvertiseHTTPPort: int(s.AdvertiseHTTP), AdvertiseTCPPort: int(s.AdvertiseTCP), AnyHost: s.AnyHost,
		MaxAppendSize: s.MaxAppend, MaxAppendEventSize: s.MaxEvent,
	}
	if err := s.prepareContainer(ctx, log); err != nil {
		return err
	}
	if err := s.checkPasswords(ctx, std); err != nil {
		return err
	}
	srv, urls, err := s.start(ctx, cfg)
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w: another server may be running there; choose another address with --tcp, --http or --secure, or port 0 for any free port", err)
	}
	if err != nil {
		return s.explainStart(err)
	}
	s.logAccess(ctx, log, secure, urls)
	pageLine, stopPage, err := s.startPage(ctx, std, &cfg, srv, urls)
	if err != nil {
		return errors.Join(err, srv.Close())
	}
	for _, url := range append(urls, pageLine) {
		if url != "" && err == nil {
			_, err = fmt.Fprintln(std.out, url)
		}
	}
	if err == nil {
		select {
		case <-ctx.Done():
		case <-srv.Done():
		}
	}
	return errors.Join(err, stopPage(), srv.Close())
}

// running is a server or a cluster that was started.
type running interface {
	Done() <-chan struct{}
	Close() error
}

// start starts a server or a cluster and returns its addresses. A cluster then has a leader. Its last address is a
// target for the whole cluster.
func (s *serve) start(ctx context.Context, cfg server.Config) (running, []string, error) {
	if s.Cluster == 0 {
		srv, err := server.Start(cfg) //nolint:contextcheck // Start does not wait
		if err != nil {
			return nil, nil, err
		}
		return srv, []string{srv.URL(), srv.HTTPURL(), srv.SecureURL()}, nil
	}
	c, err := server.StartCluster(s.Cluster, cfg) //nolint:contextcheck // StartCluster does not wait
	if err != nil {
		return nil, nil, err
	}
	if err = c.WaitReady(ctx); err != nil && ctx.Err() == nil {
		return nil, nil, errors.Join(err, c.Close()) //nolint:contextcheck // Close must not be interrupted
	}
	var urls []string
	for id := range s.Cluster {
		urls = append(urls, c.NodeURL(id), c.HTTPURL(id), c.SecureURL(id))
	}
	target := c.URL()
	if s.dialect.TLS {
		target += "?tls=true"
	}
	return c, append(urls, target), nil
}

// logger returns a logger that writes to w, or nil for the format "off".
func logger(format string, w io.Writer, least slog.Level) *slog.Logger {
	options := &slog.HandlerOptions{Level: least}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options))
	case "json":
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return nil
}
