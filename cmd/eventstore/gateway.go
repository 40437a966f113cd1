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

// gatewayCommand is the command gateway.
type gatewayCommand struct {
	Listen           string `default:"127.0.0.1:1113" placeholder:"ADDR" help:"Address for TCP clients (default: ${default}). Port 0 is any free port."`
	Connect          string `required:"" placeholder:"TARGET" help:"Server or cluster with gRPC, without a login, such as kurrentdb://host:2113."`
	TLSCert          string `name:"tls-cert" placeholder:"FILE" help:"Certificate of the gateway, as a PEM file. Clients must then use TLS."`
	TLSKey           string `name:"tls-key" placeholder:"FILE" help:"Private key of the certificate, as a PEM file."`
	Gossip           string `placeholder:"ADDR" help:"Address for GET /gossip, for clients with discover:// or gossip seeds. The gateway names itself as the only node."`
	Advertise        string `name:"advertise-host" placeholder:"HOST" help:"Host in gossip, if clients reach the gateway under another address. Old .NET clients need an IP address."`
	AdvertiseTCP     uint16 `name:"advertise-tcp-port" placeholder:"PORT" help:"Port in gossip, if that of --listen is published under another number."`
	MaxConnections   int    `default:"256" placeholder:"N" help:"Most clients at a time (default: ${default})."`
	MaxSubscriptions int    `default:"1000" placeholder:"N" help:"Most subscriptions of one client (default: ${default})."`
	Log              string `enum:"text,json,off" default:"text" placeholder:"FORMAT" help:"Format of the log on the standard error: text, json or off (default: ${default})."`
	Insecure         bool   `help:"Allow connections from other machines without TLS."`
}

// Help is called by kong. It is the text below the summary.
func (*gatewayCommand) Help() string {
	return "The gateway prints its address when it is ready. Clients connect to it as to a single node, or discover it with --gossip. Each client " +
		"sends its own login. Transactions do not work."
}

// Validate is called by kong. An error says that the command line is wrong.
func (c *gatewayCommand) Validate() error {
	host, port, err := splitListenAddress(c.Listen)
	_, _, gossipErr := splitListenAddress(c.Gossip)
	switch {
	case err != nil:
		return fmt.Errorf("--listen: %q is not HOST:PORT, such as 127.0.0.1:1113", c.Listen)
	case c.Gossip != "" && gossipErr != nil:
		return fmt.Errorf("--gossip: %q is not HOST:PORT, such as 127.0.0.1:2113", c.Gossip)
	case c.Gossip == "" && (c.Advertise != "" || c.AdvertiseTCP != 0):
		return errors.New("--advertise-host and --advertise-tcp-port need --gossip")
	case net.ParseIP(c.Advertise) == nil && strings.ContainsAny(c.Advertise, ":/@?#[] "):
		return fmt.Errorf("--advertise-host: %q is not a host name or an IP address; a port belongs in --advertise-tcp-port", c.Advertise)
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return errors.New("--tls-cert and --tls-key must be used together")
	case c.TLSCert == "" && !c.Insecure && !isLocal(host):
		return fmt.Errorf("--listen: other machines can connect to %q, and this gateway has no TLS: set --tls-cert and --tls-key, "+
			"use an address such as 127.0.0.1:%s, or allow it with --insecure", c.Listen, port)
	case c.MaxConnections < 1 || c.MaxSubscriptions < 1:
		return fmt.Errorf("--max-connections and --max-subscriptions must be at least 1, got %d and %d", c.MaxConnections, c.MaxSubscriptions)
	case c.Connect == "": // kong reports that later
		return nil
	}
	if _, err := gateway.New(gateway.Config{Target: c.Connect}); err != nil {
		return fmt.Errorf("--connect: %w", err)
	}
	return nil
}

func splitListenAddress(addr string) (host, port string, err error) {
	if host, port, err = net.SplitHostPort(addr); err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	return host, port, err
}

// Run runs the gateway until ctx ends.
func (c *gatewayCommand) Run(ctx context.Context, std streams) error {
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
		Target: c.Connect, MaxConnections: c.MaxConnections, MaxSubscriptions: c.MaxSubscriptions, TLS: secure, Logger: log,
		AdvertiseHost: c.Advertise, AdvertisePort: int(c.AdvertiseTCP),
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
