package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/server"
)

// serve implements the serve command.
type serve struct {
	TCP           string `name:"tcp" default:"127.0.0.1:1113" placeholder:"ADDR" help:"Listen address for TCP clients (default: ${default}). Port 0 picks a free port."`
	HTTP          string `name:"http" default:"127.0.0.1:2113" placeholder:"ADDR" help:"Listen address for HTTP and gRPC (default: ${default})."`
	Secure        string `placeholder:"ADDR" help:"Listen address for TCP clients that use TLS. Requires a certificate, and a dialect that does not use TLS on every port (default: 127.0.0.1:1115)."`
	Page          string `placeholder:"ADDR" help:"Listen address of the web UI, or off (default: a free port on 127.0.0.1, or off with --log off and no terminal). Its URL is logged, and printed on a terminal. With this flag, it is also printed for scripts, as the last line."`
	Advertise     string `name:"advertise-host" placeholder:"HOST" help:"Host name or IP address at which other machines reach the server, for example in a container. It is advertised in gossip and accepted in the Host header."`
	AdvertiseHTTP uint16 `name:"advertise-http-port" placeholder:"PORT" help:"HTTP and gRPC port to advertise in gossip, if the --http port is mapped to a different one."`
	AdvertiseTCP  uint16 `name:"advertise-tcp-port" placeholder:"PORT" help:"TCP port to advertise in gossip, if the --tcp port is mapped to a different one."`
	AnyHost       bool   `name:"any-host" help:"Accept HTTP requests for any host name, as a real server does. This lets web pages reach the server through DNS rebinding."`
	TLSCert       string `name:"tls-cert" placeholder:"FILE" help:"PEM file with the server's certificate."`
	TLSKey        string `name:"tls-key" placeholder:"FILE" help:"PEM file with the certificate's private key."`
	DB            string `name:"db" placeholder:"DIR" help:"Store the events in this directory. Without it, they are kept in memory and lost on exit."`
	Cluster       int    `placeholder:"N" help:"Run a cluster of N nodes in this process, with ports 10 apart, for tests and demos. The events are kept in memory only."`
	Dialect       string `default:"4.1" placeholder:"NAME" help:"Emulate this version of EventStoreDB or KurrentDB: 3.9.3, 3.9.4, 4.1, 5.0, 20.10, 21.10, 22.6, 23.10, 26.0 or 26.1. Any other version, such as 22.10.5, selects the closest match (default: ${default})."`
	Projections   string `enum:"none,system,stopped" default:"none" placeholder:"KIND" help:"Projections to run: none; system, which writes $$ce-, $$et-, $$streams, $$category- and, from dialect 5.0 on, $$bc-; or stopped, which creates them but waits for a client to enable them (default: ${default})."`
	MaxAppend     int    `name:"max-append-size" placeholder:"BYTES" help:"Maximum size of an append over gRPC (default: the dialect's limit)."`
	MaxEvent      int    `name:"max-append-event-size" placeholder:"BYTES" help:"Maximum size of an event over gRPC and HTTP from dialect 26.0 on (default: 16 MiB, or --max-append-size if that is smaller)."`
	AtomPub       bool   `name:"enable-atom-pub-over-http" help:"Serve streams over HTTP (AtomPub) in dialects 20.10 and later. Older dialects always serve them."`
	Log           string `enum:"text,json,off" default:"text" placeholder:"FORMAT" help:"Format of the log on standard error: text, json or off (default: ${default})."`
	NoAuth        bool   `name:"no-auth" help:"Disable authorization, so that every request is allowed without credentials. Official clients need this when TLS is off."`
	Insecure      bool   `help:"Allow connections from other machines even without TLS, with the default passwords or with --no-auth. Also lets a dialect that requires TLS run without a certificate."`
	Container     string `hidden:"" placeholder:"ROOT" help:"Read the settings of the vendor's image, in a container with this root directory. Set by the Dockerfile."`
	Generate      bool   `name:"generate-certificate" hidden:"" help:"Generate the certificate. Set for the DEV setting of the vendor's image."`

	dialect server.Dialect
	ignored []string // container settings that have no effect, kept for the log
}

// Help returns the text that kong prints below the command's summary.
func (*serve) Help() string {
	return "The server prints its addresses when it is ready. Its users are admin and ops, both with the password " +
		"changeit. With the default flags, the CLI and the Go library can connect over gRPC or TCP:\n\n" +
		"  kurrentdb://admin:changeit@127.0.0.1:2113?tls=false\n" +
		"  tcp://admin:changeit@127.0.0.1:1113\n\n" +
		"Official clients do not send credentials without TLS, so use eventstore dev for them, or add --no-auth and connect to:\n\n" +
		"  kurrentdb://127.0.0.1:2113?tls=false"
}

// maxNodes is the largest value that --cluster accepts.
const maxNodes = 9

// defaultSecure is the default address of the separate TLS port for TCP clients, which --secure sets.
const defaultSecure = "127.0.0.1:1115"

// Validate is called by kong, which reports any error as a usage error.
func (s *serve) Validate() (err error) {
	if s.dialect, err = server.ParseDialect(s.Dialect); err != nil {
		return fmt.Errorf("--dialect: %w", err)
	}

	hasCert := s.TLSCert != "" || s.Generate
	switch {
	case s.Cluster < 0 || s.Cluster > maxNodes:
		return fmt.Errorf("--cluster must be between 1 and %d, got %d", maxNodes, s.Cluster)
	case s.Cluster > 0 && s.DB != "":
		return errors.New("--cluster and --db cannot be used together: a cluster keeps its events in memory")
	case s.Cluster > 0 && (s.AdvertiseHTTP != 0 || s.AdvertiseTCP != 0):
		return errors.New("--cluster cannot be used with --advertise-http-port or --advertise-tcp-port: map each of its ports to the same port number")
	case (s.TLSCert == "") != (s.TLSKey == ""):
		return errors.New("--tls-cert and --tls-key must be used together")
	case s.Secure != "" && !hasCert:
		return errors.New("--secure requires --tls-cert and --tls-key")
	case s.dialect.TLS && !hasCert && s.Insecure:
		s.dialect.TLS = false
	case s.dialect.TLS && !hasCert:
		return fmt.Errorf("--dialect %s uses TLS on every port: set --tls-cert and --tls-key, or --insecure to run without TLS", s.Dialect)
	case s.dialect.TLS && s.Secure != "":
		return fmt.Errorf("--secure cannot be used with --dialect %s, because --tcp already uses TLS", s.Dialect)
	case hasCert && !s.dialect.TLS && s.Secure == "":
		s.Secure = defaultSecure
	}

	for _, l := range s.listeners() {
		if err := s.checkAddress(l); err != nil {
			return fmt.Errorf("%s: %w", l.flag, err)
		}
	}
	return nil
}

// Run runs the server until ctx is done or a client shuts it down over HTTP.
func (s *serve) Run(ctx context.Context, std stdio) error {
	log := logger(s.Log, std.err, slog.LevelInfo)
	secure, err := loadCertificate(s.TLSCert, s.TLSKey, log)
	if s.Generate {
		secure, err = generateCertificate()
	}
	if err != nil {
		return err
	}

	cfg := server.Config{
		TCP:                   s.TCP,
		HTTP:                  s.HTTP,
		Secure:                s.Secure,
		TLS:                   secure,
		DB:                    s.DB,
		Dialect:               s.dialect,
		NoAuth:                s.NoAuth,
		Logger:                log,
		Projections:           s.Projections != "none",
		ProjectionsStopped:    s.Projections == "stopped",
		EnableAtomPubOverHTTP: s.AtomPub,
		AdvertiseHost:         s.Advertise,
		AdvertiseHTTPPort:     int(s.AdvertiseHTTP),
		AdvertiseTCPPort:      int(s.AdvertiseTCP),
		AnyHost:               s.AnyHost,
		MaxAppendSize:         s.MaxAppend,
		MaxAppendEventSize:    s.MaxEvent,
	}

	if err := s.prepareContainer(ctx, log); err != nil {
		return err
	}
	if err := s.checkPasswords(ctx, std); err != nil {
		return err
	}

	srv, urls, err := s.start(ctx, cfg)
	if sockerr.IsAddressInUse(err) {
		return fmt.Errorf("%w: another server may be using that address; choose another address with --tcp, --http or --secure, or port 0 for a free port", err)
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
		if url == "" {
			continue
		}
		if _, err := fmt.Fprintln(std.out, url); err != nil {
			return errors.Join(err, stopPage(), srv.Close())
		}
	}

	select {
	case <-ctx.Done():
	case <-srv.Done():
	}
	return errors.Join(stopPage(), srv.Close())
}

// runningServer is what the serve command needs from a started server or cluster, to wait for it and stop it.
type runningServer interface {
	Done() <-chan struct{}
	Close() error
}

// start starts a server or a cluster, and returns the URLs of its nodes. For a cluster, it waits for a leader to be
// elected, and appends a connection string for the whole cluster.
func (s *serve) start(ctx context.Context, cfg server.Config) (runningServer, []string, error) {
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
func logger(format string, w io.Writer, minLevel slog.Level) *slog.Logger {
	options := &slog.HandlerOptions{Level: minLevel}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options))
	case "json":
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return nil
}
