package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// checkStore refuses to keep the events in memory if the variables name a database, because then somebody expects them
// to last.
func (s *serve) checkStore(e *environment) error {
	if s.Connect != "" || s.DB != "" || s.Memory {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		if strings.HasPrefix(name, "COS_DB_") {
			return fmt.Errorf("%s is set, but chief does not store events in PostgreSQL. Choose a store: "+
				"a directory with CHIEF_DB or --db, a server with CHIEF_CONNECT or --connect, "+
				"or memory with CHIEF_MEMORY=true or --memory. Use chief import to copy the entities from PostgreSQL", name)
		}
	}
	return nil
}

// connectTimeout is how long the program waits for EventStore, which may have been started at the same time.
const connectTimeout = time.Minute

// pipeSize is how many bytes can wait in each direction between the program and its own server.
const pipeSize = 256 << 10

// open returns a client for the events. own is the program's own server, or nil with --connect. It has no port: the
// client reaches it through a pipe in memory.
func (s *serve) open(ctx context.Context, log *slog.Logger, options []eventstore.Option) (client *eventstore.Client, own *server.Server, closeAll func() error, err error) {
	target, closeServer := s.Connect, func() error { return nil }
	if target == "" {
		if s.DB == "" {
			log.LogAttrs(ctx, slog.LevelWarn, "events are in memory and will be lost on exit: use --connect or --db to keep them")
		}
		// It has no projections. Nothing reads their links, and a scavenge would leave those to removed events.
		pipe := bufconn.Listen(pipeSize)
		own, err = server.Start(server.Config{ //nolint:contextcheck // Start does not wait
			DB: s.DB, HTTP: server.Off, Logger: slog.New(warnings{log.Handler()}),
			Listen: func(_, _ string) (net.Listener, error) { return pipe, nil },
		})
		if err != nil {
			return nil, nil, nil, err
		}
		target, closeServer = own.AdminURL(), own.Close
		options = append(options, eventstore.WithDialer(func(ctx context.Context, _, _ string) (net.Conn, error) { return pipe.DialContext(ctx) }))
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
	return client, own, func() error { return errors.Join(client.Close(), closeServer()) }, nil
}

// warnings logs only warnings and errors. The other messages of the program's own server name an address that does not
// exist.
type warnings struct{ slog.Handler }

// Enabled implements slog.Handler.
func (w warnings) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && w.Handler.Enabled(ctx, level)
}
