package models

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

const (
	// name is the name of the listener.
	name = "orders"
	// orders is the number of streams: order-0, order-1 and so on.
	orders = 8
)

// A service is a server and a read model of its orders, with the running instances of the listener.
type service struct {
	server  *server.Server
	client  *eventstore.Client
	model   Model
	cfg     listener.Config
	running []instance
	reopen  func(context.Context) (*service, error) // on the same log and database, after close
}

type instance struct {
	cancel context.CancelFunc
	ended  <-chan error // gets the result of Run
}

// openService starts a server on the log in dir.
//
//nolint:contextcheck // a server has no context
func openService(ctx context.Context, dir string, cfg *listener.Config, model func(*eventstore.Client) Model) (*service, error) {
	srv, err := server.Start(server.Config{DB: dir, HTTP: server.Off, Projections: strings.HasPrefix(cfg.Stream, "$ce-")})
	if err != nil {
		return nil, err
	}
	client, err := eventstore.Connect(ctx, srv.AdminURL(), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, errors.Join(err, srv.Close())
	}
	s := &service{server: srv, client: client, model: model(client), cfg: *cfg}
	s.reopen = func(ctx context.Context) (*service, error) { return openService(ctx, dir, &s.cfg, model) }
	s.cfg.Name = name
	s.cfg.SaveAfter = 20 * time.Millisecond
	s.cfg.Backoff = func() backoff.BackOff { return backoff.NewConstantBackOff(20 * time.Millisecond) }
	return s, nil
}

// close closes the client first, so that running instances store nothing more on the server, as if they were killed.
func (s *service) close() error {
	err := s.client.Close()
	_ = s.stop() // their client is closed
	return errors.Join(err, s.server.Close())
}

// appendRounds appends n events to each order, in turns.
func (s *service) appendRounds(ctx context.Context, n int) error {
	for i := range n * orders {
		_, err := s.client.AppendOne(ctx, fmt.Sprint("order-", i%orders), eventstore.Any, eventstore.EventData{Type: "changed"})
		if err != nil {
			return err
		}
	}
	return nil
}

// start runs another instance, whose handler fails for these events.
func (s *service) start(ctx context.Context, model Model, failing ...string) error {
	cfg := s.cfg
	cfg.Owner += fmt.Sprint("-", len(s.running))
	l, err := model.Listener(s.client, &cfg, failing)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	s.running = append(s.running, instance{cancel, ended})
	return nil
}

// stop ends all instances, and returns the errors of their runs.
func (s *service) stop() (err error) {
	for _, one := range s.running {
		one.cancel()
	}
	for _, one := range s.running {
		err = errors.Join(err, <-one.ended)
	}
	s.running = nil
	return err
}

// observer returns a listener that does not run, and so knows only what is stored.
func (s *service) observer() (*listener.Listener, error) {
	return s.model.Listener(s.client, &s.cfg, nil)
}

// reset resets the model from another process.
func (s *service) reset(ctx context.Context) error {
	l, err := s.observer()
	if err != nil {
		return err
	}
	return s.model.Reset(ctx, l)
}

// await waits until the list has this many events, and the result of Check matches want, which is nil or listener.ErrHeld.
func (s *service) await(ctx context.Context, applied int, want error) error {
	l, err := s.observer()
	if err != nil {
		return err
	}
	err = s.awaitApplied(ctx, applied)
	if err != nil {
		return err
	}
	return until(ctx, func() error {
		err := l.Check(ctx, 0)
		if !errors.Is(err, want) {
			return fmt.Errorf("the result of Check is %q, want %q", fmt.Sprint(err), fmt.Sprint(want))
		}
		return nil
	})
}

// awaitApplied waits until the list has at least n events.
func (s *service) awaitApplied(ctx context.Context, n int) error {
	return until(ctx, func() error {
		list, err := s.model.Applied(ctx)
		if err == nil && len(list) < n {
			return fmt.Errorf("%d events are applied, want %d: %v", len(list), n, list)
		}
		return err
	})
}

// until calls check until it returns nil. If ctx is done first, it returns the last error before that.
func until(ctx context.Context, check func() error) error {
	var last error
	for ctx.Err() == nil {
		err := check()
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.Join(last, ctx.Err())
}
