package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/server"
)

// serve is the command serve.
type serve struct {
	Connect string `env:"CHIEF_CONNECT" placeholder:"TARGET" help:"EventStore server or cluster for the events. Without it, the program runs a server of its own."`
	DB      string `name:"db" placeholder:"DIR" help:"Folder in which the program's own server stores the events. Without it they are in memory only, and are lost at the end."`
	Health  string `placeholder:"ADDR" help:"Address for the HTTP requests /ready and /alive, or off (default: port 8558 at COS_ADDRESS)."`
}

// Help is called by kong. It is the text below the summary.
func (*serve) Help() string {
	return "All other settings are environment variables with the names that they have in Chief of State. COS_WRITE_SIDE_HOST " +
		"and COS_WRITE_SIDE_PORT are required: they say where your write handler is. The page docs/chief/README.md lists the variables. " +
		"The program prints its addresses when it accepts requests."
}

// Validate is called by kong. An error says that the command line is wrong.
func (s *serve) Validate() error {
	if s.Connect != "" && s.DB != "" {
		return errors.New("--connect and --db cannot be used together: --db is for the program's own server")
	}
	if s.Connect != "" {
		if _, err := eventstore.ParseTarget(s.Connect); err != nil {
			return fmt.Errorf("--connect: %w", err)
		}
	}
	if _, _, err := net.SplitHostPort(s.Health); err != nil && s.Health != "" && s.Health != server.Off {
		return fmt.Errorf("--health: %q is not HOST:PORT, such as 127.0.0.1:8558", s.Health)
	}
	return nil
}

// Run processes commands until ctx ends.
func (s *serve) Run(ctx context.Context, p process) (err error) {
	env := newEnvironment(p.environ)
	cfg, err := readSettings(env)
	if err != nil {
		return err
	}
	log := cfg.logger(p.err)
	env.logIgnored(func(reason string, names []string) {
		log.LogAttrs(ctx, slog.LevelWarn, "variables have no effect", slog.Any("variables", names), slog.String("reason", reason))
	})

	for _, write := range cfg.readSides.notes {
		write(ctx, log)
	}

	ports, err := s.listen(ctx, &cfg)
	if err != nil {
		return err
	}
	defer ports.close()
	state := health.NewServer()
	state.SetServingStatus("", grpc_health_v1.HealthCheckResponse_NOT_SERVING) // until watch has asked EventStore
	failed := make(chan error, 4)                                              // one for each listener, and one for the read sides
	if ports.health != nil {
		web := &http.Server{Handler: healthPages(state), ReadHeaderTimeout: 5 * time.Second}
		go func() { failed <- web.Serve(ports.health) }()
		defer func() { _ = web.Close() }()
	}

	reports, err := newTelemetry(ctx, &cfg, log)
	if err != nil {
		return err
	}
	defer reports.Close(ctx)
	client, ended, closeStore, err := s.open(ctx, log, reports.client)
	if err != nil {
		if ctx.Err() != nil {
			return nil // the program was stopped before it was ready
		}
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	writer, closeWriter, err := newWriter(cfg.handler, reports.handler)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeWriter()) }()
	service, err := newService(client, writer, &cfg)
	if err != nil {
		return err
	}
	stopWatching := watch(ctx, client, state)
	defer stopWatching()
	clients := newAPI(service, state, reports.server, log)
	sides, err := newReadSides(client, &cfg, reports.handler)
	if err != nil {
		return err
	}
	if sides != nil {
		sides.Register(clients.grpc)
	}
	stopReadSides := sides.start(ctx, failed)
	defer func() { err = errors.Join(err, stopReadSides()) }()
	clients.start(ports, failed)
	defer clients.stop(ctx)
	defer state.Shutdown()

	log.LogAttrs(ctx, slog.LevelInfo, "service started", slog.Any("addresses", ports.addresses()), slog.String("category", cfg.service))
	if _, err := fmt.Fprintln(p.out, strings.Join(ports.addresses(), "\n")); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-ended: // closeStore returns the reason
	case err = <-failed:
	}
	log.LogAttrs(ctx, slog.LevelInfo, "service stops")
	return err
}

func newService(client *eventstore.Client, writer chief.Writer, cfg *settings) (*chief.Service, error) {
	return chief.New(client, chief.Config{
		Service: cfg.service, Writer: writer, Timeout: cfg.timeout, Subscriptions: cfg.subscriptions,
		PropagatedHeaders: cfg.propagated, PersistedHeaders: cfg.persisted,
		CheckTypes: cfg.checkTypes, EventTypes: cfg.events, StateTypes: cfg.states,
	})
}

// connectTimeout is how long the program waits for EventStore, which may have been started at the same time.
const connectTimeout = time.Minute

// open returns a client for the events. ended is closed when the program's own server ends by itself.
func (s *serve) open(ctx context.Context, log *slog.Logger, options []eventstore.Option) (client *eventstore.Client, ended <-chan struct{}, closeAll func() error, err error) {
	target, closeServer := s.Connect, func() error { return nil }
	if target == "" {
		if s.DB == "" {
			log.LogAttrs(ctx, slog.LevelWarn, "events are in memory and will be lost at the end: use --connect or --db to keep them")
		}
		own, err := server.Start(server.Config{DB: s.DB, HTTP: server.Off, Projections: true, Logger: log}) //nolint:contextcheck // Start does not wait
		if err != nil {
			return nil, nil, nil, err
		}
		target, ended, closeServer = own.AdminURL(), own.Done(), own.Close
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	options = append(options, eventstore.WithLogger(log))
	if parsed, err := eventstore.ParseTarget(target); err == nil && parsed.User != "" {
		options = append(options, eventstore.WithAuthenticate()) // report a wrong password now, not with the first command
	}
	client, err = eventstore.Connect(ctx, target, options...)
	if err != nil {
		return nil, nil, nil, errors.Join(err, closeServer())
	}
	return client, ended, func() error { return errors.Join(client.Close(), closeServer()) }, nil
}
