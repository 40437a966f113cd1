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

// checkStore returns an error if the user has set PostgreSQL variables (COS_DB_*) but chosen no event store. Such a
// user expects events to be durable, but the default store keeps them only in memory.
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

// connectTimeout is how long to wait for the event store at startup. It is generous because the store may be starting
// too.
const connectTimeout = time.Minute

// pipeSize is the buffer size, in each direction, of the in-memory connection to the embedded server.
const pipeSize = 256 << 10

// open connects to the event store. Without --connect, it first starts an embedded server and returns that too. The
// embedded server opens no port, and the client reaches it through an in-memory pipe.
func (s *serve) open(ctx context.Context, log *slog.Logger, options []eventstore.Option) (client *eventstore.Client, embedded *server.Server, closeAll func() error, err error) {
	target, closeServer := s.Connect, func() error { return nil }
	if target == "" {
		if s.DB == "" {
			log.LogAttrs(ctx, slog.LevelWarn, "events are in memory and will be lost on exit: use --connect or --db to keep them")
		}

		// Leave the server's projections disabled. They would write a link to each event, which we never read. Those
		// links would also remain after a scavenge has removed the events.
		pipe := bufconn.Listen(pipeSize)
		embedded, err = server.Start(server.Config{ //nolint:contextcheck // Start does not wait
			DB:     s.DB,
			HTTP:   server.Off,
			Logger: slog.New(warningsOnly{log.Handler()}),
			Listen: func(_, _ string) (net.Listener, error) { return pipe, nil },
		})
		if err != nil {
			return nil, nil, nil, err
		}

		target = embedded.AdminURL()
		closeServer = embedded.Close
		options = append(options, eventstore.WithDialer(func(ctx context.Context, _, _ string) (net.Conn, error) { return pipe.DialContext(ctx) }))
	}

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	options = append(options, eventstore.WithLogger(log))
	if parsed, err := eventstore.ParseTarget(target); err == nil && parsed.User != "" {
		// Authenticate now, so that a wrong password fails at startup and not at the first command.
		options = append(options, eventstore.WithAuthenticate())
	}
	client, err = eventstore.Connect(ctx, target, options...)
	if err != nil {
		return nil, nil, nil, errors.Join(err, closeServer())
	}
	return client, embedded, func() error { return errors.Join(client.Close(), closeServer()) }, nil
}

// warningsOnly is a log handler that passes on only warnings and errors. It hides the embedded server's other messages,
// which mention a listen address that does not exist.
type warningsOnly struct{ slog.Handler }

// Enabled implements slog.Handler.
func (w warningsOnly) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && w.Handler.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (w warningsOnly) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningsOnly{w.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (w warningsOnly) WithGroup(name string) slog.Handler {
	return warningsOnly{w.Handler.WithGroup(name)}
}
