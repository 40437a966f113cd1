package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// settings says what a listener follows and how. It never changes, so all parts share it.
type settings struct {
	client *eventstore.Client
	cfg    Config
	filter *eventstore.Filter // nil: all events
	part   *partition         // nil unless it is a partition of another listener

	hasDefaultName, hasDefaultSaveEvery, hasDefaultKey bool
}

const defaultSaveEvery = 100

// savePause is the least time between two saves that a number of events causes while the listener catches up.
func (s *settings) savePause() time.Duration {
	if s.hasDefaultSaveEvery {
		return time.Second
	}
	return 0
}

// newSettings sets the defaults, and checks what New, NewBatch and NewTx have in common.
func newSettings(c *eventstore.Client, cfg Config) (*settings, error) {
	s := &settings{client: c, hasDefaultName: cfg.Name == "", hasDefaultSaveEvery: cfg.SaveEvery == 0, hasDefaultKey: cfg.Key == nil}
	cfg.Name = cmp.Or(cfg.Name, cfg.Stream)
	cfg.SaveEvery = cmp.Or(cfg.SaveEvery, defaultSaveEvery)
	if cfg.SaveAfter == 0 {
		cfg.SaveAfter = time.Second
	}
	if cfg.Owner == "" {
		if cfg.ReclaimLease {
			return nil, cfg.invalid("ReclaimLease requires an Owner that stays the same after a restart")
		}
		cfg.Owner = defaultOwner()
	}
	if cfg.LeaseTTL == 0 {
		cfg.LeaseTTL = 15 * time.Second
	}
	if cfg.Backoff == nil {
		cfg.Backoff = defaultBackoff
	}
	if cfg.Key == nil {
		cfg.Key = streamOf
	}
	switch {
	case c == nil:
		return nil, cfg.invalid("the client is nil")
	case cfg.Stream == "":
		return nil, cfg.invalid("Stream is empty")
	case cfg.PageSize < 0 || cfg.PageSize > eventstore.MaxPageSize:
		return nil, cfg.invalid("PageSize must be between 1 and %d, got %d", eventstore.MaxPageSize, cfg.PageSize)
	case cfg.SaveEvery < 0:
		return nil, cfg.invalid("SaveEvery must not be negative, got %d", cfg.SaveEvery)
	case cfg.SaveAfter < 0:
		return nil, cfg.invalid("SaveAfter must not be negative, got %v", cfg.SaveAfter)
	case cfg.LeaseTTL < 10*time.Millisecond:
		return nil, cfg.invalid("LeaseTTL must be at least 10ms, got %v", cfg.LeaseTTL)
	case cfg.Parallel < 0:
		return nil, cfg.invalid("Parallel must not be negative, got %d", cfg.Parallel)
	case cfg.Parallel > maxParallel:
		return nil, cfg.invalid("Parallel must be at most %d, got %d", maxParallel, cfg.Parallel)
	case cfg.Partitions < 0 || cfg.Partitions > maxPartitions:
		return nil, cfg.invalid("Partitions must be between 0 and %d, got %d", maxPartitions, cfg.Partitions)
	case cfg.OnFailure.action == park && cfg.OnFailure.stream == "":
		return nil, cfg.invalid("RetryThenPark requires a stream name")
	case cfg.OnFailure.action != stop && cfg.failureStream() == cfg.Stream:
		return nil, cfg.invalid("OnFailure would store failed events in %q, which the listener follows; use another stream", cfg.Stream)
	}
	filter, err := filters.FromConfig(cfg.Stream, cfg.Where, cfg.Filter)
	if err != nil {
		return nil, fmt.Errorf("listener %q: %w", cfg.Name, err)
	}
	if filter != nil {
		cfg.Where = *filter
	}
	if cfg.Fanout != nil && !cfg.sharesWith(cfg.Fanout) {
		return nil, cfg.invalid("Fanout must follow %q with the same Where", cfg.Stream)
	}
	cfg.CallOptions = slices.Concat(cfg.Call, cfg.CallOptions)
	if cfg.Logger == nil {
		cfg.Logger = c.Logger()
	}
	_, isStreamStore := cfg.Store.(*streamStore)
	if isStreamStore && cfg.Partitions > 0 { // no single checkpoint can describe the listener
		cfg.Report = true
	}
	s.cfg, s.filter = cfg, filter
	if s.hasDefaultName && s.picks() {
		cfg.Logger.Warn("a listener with a filter has no Config.Name, so other listeners of its stream would share its checkpoint; "+
			"to keep the checkpoint, set Name to the present name", slog.String("listener", cfg.Name))
	}
	return s, nil
}

func (cfg Config) invalid(format string, args ...any) error {
	return fmt.Errorf("listener %q: %w: %s", cmp.Or(cfg.Name, cfg.Stream), eventstore.ErrArgument, fmt.Sprintf(format, args...))
}

func defaultBackoff() backoff.BackOff {
	return pause.Doubling(100*time.Millisecond, 30*time.Second)
}

// isPicked calls Config.Pick. The error is a panic.
func (s *settings) isPicked(e eventstore.ResolvedEvent) (picked bool, err error) {
	if s.cfg.Pick == nil {
		return true, nil
	}
	err = invoke.Handler(func() error { picked = s.cfg.Pick(e); return nil })
	return picked, err
}

func (s *settings) hasLeases() bool {
	_, ok := s.cfg.Store.(Leaser)
	return ok
}

// picks reports whether the listener gets only some events of the stream.
func (s *settings) picks() bool { return s.filter != nil || s.cfg.Pick != nil }

// readOptions returns the options for reading a stream.
func (s *settings) readOptions() []eventstore.ReadOption {
	opts := []eventstore.ReadOption{eventstore.Options(s.cfg.CallOptions...)}
	if s.cfg.PageSize > 0 {
		opts = append(opts, eventstore.PageSize(s.cfg.PageSize))
	}
	return opts
}

// pageOptions returns the options with which the server filters the followed stream, if it can.
func (s *settings) pageOptions() []eventstore.ReadOption {
	if s.cfg.Stream == eventstore.AllStreams && s.filter != nil {
		return append(s.readOptions(), *s.filter)
	}
	return s.readOptions()
}

// endOf returns the checkpoint after the last event that a stream has now.
func (s *settings) endOf(ctx context.Context, stream string) (eventstore.Checkpoint, error) {
	e, err := s.client.LastEvent(ctx, stream, eventstore.Options(s.cfg.CallOptions...), eventstore.RawLinks())
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return eventstore.Start, nil
	}
	if err != nil {
		return eventstore.Start, err
	}
	return e.Checkpoint(), nil
}
