package main

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/internal/base/parallel"
)

// readSides runs the configured read sides, and owns the connections to their read handlers.
type readSides struct {
	*readside.ReadSides
	closers []func() error
	isEmpty bool // true if no read side is configured
}

// readSidePolicies maps each value of the failurePolicy setting to its policy.
var readSidePolicies = map[string]readside.Policy{
	"": readside.Retry, "STOP": readside.Stop, "SKIP": readside.Skip, "REPLAY_STOP": readside.ReplayStop, "REPLAY_SKIP": readside.ReplaySkip,
}

// newReadSides sets up the configured read sides without starting them. With none configured, it normally returns nil.
// With compaction enabled, it still returns a value, so that the user can run "readside forget" to unregister an old
// read side that blocks compaction.
//
// ownsServer is true if the event store is embedded, so that no other process can reach it.
func newReadSides(client *eventstore.Client, ownsServer bool, cfg *settings, tel *telemetry) (*readSides, error) {
	isEmpty := len(cfg.readSides.sides) == 0
	if isEmpty && cfg.service.KeepEvents == 0 {
		return nil, nil //nolint:nilnil // nil means that there is nothing to run or manage
	}

	r := &readSides{isEmpty: isEmpty}
	sides := make([]readside.Side, len(cfg.readSides.sides))
	for i, s := range cfg.readSides.sides {
		handler, err := r.connect(s, cfg.handler.keepalive, tel)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("read side %q: %w", s.id, err), r.close())
		}
		if cfg.readSides.useBreaker {
			handler = readside.WithBreaker(handler, cfg.readSides.breaker)
		}
		sides[i] = readside.Side{
			ID:          s.id,
			Handler:     handler,
			Timeout:     s.timeout,
			OnFailure:   readSidePolicies[s.policy],
			StartPaused: !s.autoStart,
		}
	}

	var err error
	r.ReadSides, err = readside.New(client, readside.Config{Service: cfg.service.Service, Sides: sides, Shards: cfg.readSides.shards, Exclusive: ownsServer})
	if err != nil {
		return nil, errors.Join(err, r.close())
	}
	return r, nil
}

// connect returns a function that sends events to a read handler over gRPC or HTTP. It does not wait for a connection.
func (r *readSides) connect(s readSideSettings, pings keepaliveSettings, tel *telemetry) (readside.Handler, error) {
	handler := handlerSettings{host: s.host, port: s.port, tls: s.tls, connections: 1, timeout: s.timeout, keepalive: pings}
	if s.protocol != "http" {
		p, err := dialHandler(handler, lookUpWith(net.DefaultResolver), tel.handler)
		if err != nil {
			return nil, err
		}
		r.closers = append(r.closers, p.Close)
		return readside.RemoteHandler(p), nil
	}

	baseURL, client, closeAll := newHTTPClient(handler, tel)
	r.closers = append(r.closers, closeAll)
	return chief.HTTPReader(baseURL, client)
}

// start runs the read sides in the background until stop is called. If they fail earlier, the error is sent to failed.
func (r *readSides) start(ctx context.Context, failed chan<- error) (stop func() error) {
	if r == nil || r.isEmpty {
		return func() error { return nil }
	}

	stopRunning := parallel.Start(ctx, func(ctx context.Context) {
		if err := r.Run(ctx); err != nil {
			failed <- err
		}
	})
	return func() error {
		stopRunning()
		return r.close()
	}
}

func (r *readSides) close() error {
	var errs []error
	for _, c := range r.closers {
		errs = append(errs, c())
	}
	return errors.Join(errs...)
}
