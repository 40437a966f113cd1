package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/cli/gateway"
)

// gatewayCommand implements the gateway command.
type gatewayCommand struct {
	Listen           string `default:"127.0.0.1:1113" placeholder:"ADDR" help:"Listen address for TCP clients (default: ${default}). Port 0 picks a free port."`
	Connect          string `required:"" placeholder:"CONNECTION" help:"Connection string of a gRPC server or cluster, without credentials, such as kurrentdb://host:2113."`
	TLSCert          string `name:"tls-cert" placeholder:"FILE" help:"PEM file with the gateway's certificate. Clients must then use TLS."`
	TLSKey           string `name:"tls-key" placeholder:"FILE" help:"PEM file with the certificate's private key."`
	Gossip           string `placeholder:"ADDR" help:"Listen address for GET /gossip, for clients that use discover:// or gossip seeds. The gateway advertises itself as the only node."`
	Advertise        string `name:"advertise-host" placeholder:"HOST" help:"Host to advertise in gossip, if clients reach the gateway at a different address. Old .NET clients require an IP address."`
	AdvertiseTCP     uint16 `name:"advertise-tcp-port" placeholder:"PORT" help:"Port to advertise in gossip, if the --listen port is mapped to a different one."`
	MaxConnections   int    `default:"256" placeholder:"N" help:"Maximum number of concurrent clients (default: ${default})."`
	MaxSubscriptions int    `default:"1000" placeholder:"N" help:"Maximum number of subscriptions per client (default: ${default})."`
	Log              string `enum:"text,json,off" default:"text" placeholder:"FORMAT" help:"Format of the log on standard error: text, json or off (default: ${default})."`
	Insecure         bool   `help:"Allow connections from other machines without TLS."`
}

// Help returns the text that kong prints below the command's summary.
func (*gatewayCommand) Help() string {
	return "The gateway prints its address when it is ready. Clients connect to it as they would to a standalone server, " +
		"or discover it through --gossip. Each client sends its own credentials. Transactions are not supported."
}

// Validate is called by kong, which reports any error as a usage error.
func (c *gatewayCommand) Validate() error {
	host, port, err := splitListenAddress(c.Listen)
	_, _, gossipErr := splitListenAddress(c.Gossip)
	switch {
	case err != nil:
		return fmt.Errorf("--listen: %q is not HOST:PORT, such as 127.0.0.1:1113", c.Listen)
	case c.Gossip != "" && gossipErr != nil:
		return fmt.Errorf("--gossip: %q is not HOST:PORT, such as 127.0.0.1:2113", c.Gossip)
	case c.Gossip == "" && (c.Advertise != "" || c.AdvertiseTCP != 0):
		return errors.New("--advertise-host and --advertise-tcp-port require --gossip")
	case net.ParseIP(c.Advertise) == nil && strings.ContainsAny(c.Advertise, ":/@?#[] "):
		return fmt.Errorf("--advertise-host: %q is not a host name or an IP address; set the port with --advertise-tcp-port", c.Advertise)
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return errors.New("--tls-cert and --tls-key must be used together")
	case c.TLSCert == "" && !c.Insecure && !isLocal(host):
		return fmt.Errorf("--listen: other machines can connect to %q, and this gateway has no TLS: set --tls-cert and --tls-key, "+
			"use an address such as 127.0.0.1:%s, or allow it with --insecure", c.Listen, port)
	case c.MaxConnections < 1 || c.MaxSubscriptions < 1:
		return fmt.Errorf("--max-connections and --max-subscriptions must be at least 1, got %d and %d", c.MaxConnections, c.MaxSubscriptions)
	case c.Connect == "": // kong reports the missing flag later
		return nil
	}

	if _, err := gateway.New(gateway.Config{Target: c.Connect}); err != nil {
		return fmt.Errorf("--connect: %w", err)
	}
	return nil
}

func splitListenAddress(addr string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(addr)
	if err != nil {
		return "", "", err
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return host, port, err
}

// Run runs the gateway until ctx is done.
func (c *gatewayCommand) Run(ctx context.Context, std stdio) error {
	log := logger(c.Log, std.err, slog.LevelInfo)
	secure, err := loadCertificate(c.TLSCert, c.TLSKey, log)
	if err != nil {
		return err
	}
	scheme := "tcp"
	if secure != nil {
		scheme = "tls"
	}

	cfg := gateway.Config{
		Target:           c.Connect,
		MaxConnections:   c.MaxConnections,
		MaxSubscriptions: c.MaxSubscriptions,
		TLS:              secure,
		Logger:           log,
		AdvertiseHost:    c.Advertise,
		AdvertisePort:    int(c.AdvertiseTCP),
	}
	if c.Gossip != "" {
		if cfg.Gossip, err = new(net.ListenConfig).Listen(context.WithoutCancel(ctx), "tcp", c.Gossip); err != nil {
			return fmt.Errorf("--gossip: %w", err)
		}
		defer cfg.Gossip.Close() //nolint:errcheck // Serve has closed it, unless the start has failed
	}

	g, err := gateway.New(cfg)
	if err == nil {
		err = g.Check(ctx)
	}
	if err != nil {
		return fmt.Errorf("--connect: %w", err)
	}

	l, err := new(net.ListenConfig).Listen(context.WithoutCancel(ctx), "tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}

	addresses := fmt.Sprintf("%s://%s\n", scheme, l.Addr())
	if cfg.Gossip != nil {
		addresses += fmt.Sprintf("discover://%s\n", cfg.Gossip.Addr())
	}
	if _, err := fmt.Fprint(std.out, addresses); err != nil {
		return errors.Join(err, l.Close())
	}

	return g.Serve(ctx, l)
}
