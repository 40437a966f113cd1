package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/subscription"
)

// benchCommands implements the bench command.
type benchCommands struct {
	Append benchAppend `cmd:"" help:"Measure append throughput and latency."`
	Read   benchRead   `cmd:"" help:"Append events, then measure read throughput and latency."`
	Follow benchFollow `cmd:"" help:"Measure the latency from the start of an append until a subscription receives its events."`
}

// Help returns the text that kong prints below the command's summary.
func (*benchCommands) Help() string {
	return "Each run appends to a new stream whose name starts with bench-, and deletes it afterwards. The events remain " +
		"in $all at least until the next scavenge."
}

// bench holds the flags and state that all benchmarks share.
type bench struct {
	connection `embed:""`
	output     `embed:""`

	Count   int `default:"10000" placeholder:"N" help:"Number of calls (default: ${default})."`
	Batch   int `default:"1" placeholder:"N" help:"Events per call (default: ${default})."`
	Size    int `default:"100" placeholder:"BYTES" help:"Data size of each event (default: ${default})."`
	Workers int `default:"16" placeholder:"N" help:"Number of concurrent calls, which share one connection (default: ${default})."`

	client *eventstore.Client
	stream string
	data   []byte
}

// Validate is called by kong.
func (b *bench) Validate() error {
	for _, f := range []struct {
		name    string
		n, most int
	}{
		{"count", b.Count, 10_000_000},
		{"batch", b.Batch, eventstore.MaxPageSize},
		{"size", b.Size, 1 << 20 / max(b.Batch, 1)},
		{"workers", b.Workers, 1000},
	} {
		if f.n < 1 || f.n > f.most {
			return fmt.Errorf("--%s must be between 1 and %d, got %d", f.name, f.most, f.n)
		}
	}
	return b.check()
}

// measurement holds the duration of each call in a benchmark, and the elapsed time of the whole run.
type measurement struct {
	calls []time.Duration
	total time.Duration
}

// run runs one benchmark on a new stream, prints the result, and deletes the stream.
func (b *bench) run(ctx context.Context, std stdio, name string, measure func(context.Context) (measurement, error)) error {
	return b.withWatchedClient(ctx, std, func(c *eventstore.Client) error {
		b.client = c
		b.stream = "bench-" + uuid.NewString()
		b.data = bytes.Repeat([]byte("x"), b.Size)

		m, err := measure(ctx)
		if err == nil {
			err = printRows(b.output, std, m.row(name, int64(b.Count)*int64(b.Batch)))
		}

		// Delete the stream even if the user has interrupted the benchmark.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
		defer cancel()
		_, deleteErr := c.Delete(ctx, b.stream, eventstore.Any)
		if err == nil {
			return deleteErr
		}
		return err
	})
}

type benchRow struct {
	Test      string  `json:"test"`
	Events    int64   `json:"events"`
	Seconds   float64 `json:"seconds"`
	PerSecond float64 `json:"eventsPerSecond"`
	P50       float64 `json:"p50Ms"`
	P90       float64 `json:"p90Ms"`
	P99       float64 `json:"p99Ms"`
	Max       float64 `json:"maxMs"`
}

func (m measurement) row(name string, events int64) benchRow {
	slices.Sort(m.calls)
	percentile := func(p int) float64 { return float64(m.calls[(len(m.calls)*p+99)/100-1].Microseconds()) / 1000 }
	seconds := max(m.total, time.Millisecond).Seconds() // avoid dividing by zero if the clock is coarse
	return benchRow{
		Test:      name,
		Events:    events,
		Seconds:   math.Round(seconds*1000) / 1000,
		PerSecond: math.Round(float64(events) / seconds),
		P50:       percentile(50),
		P90:       percentile(90),
		P99:       percentile(99),
		Max:       percentile(100),
	}
}

// runCalls runs call b.Count times, spread over b.Workers goroutines, and times every call. The first error cancels the
// remaining calls.
func (b *bench) runCalls(ctx context.Context, call func(ctx context.Context, i int) error) (measurement, error) {
	calls, startedAt := make([]time.Duration, b.Count), time.Now()
	err := parallel.Range(ctx, b.Workers, b.Count, func(ctx context.Context, i int) error {
		start := time.Now()
		err := call(ctx, i)
		calls[i] = time.Since(start)
		return err
	})
	return measurement{calls, time.Since(startedAt)}, err
}

// append appends one batch of events, and attaches metadata to the last event.
func (b *bench) append(ctx context.Context, metadata []byte) error {
	events := make([]eventstore.EventData, b.Batch)
	for i := range events {
		events[i] = eventstore.EventData{Type: "bench", Data: b.data}
	}
	events[b.Batch-1].Metadata = metadata
	_, err := b.client.Append(ctx, b.stream, eventstore.Any, events)
	return err
}

func (b *bench) appendAll(ctx context.Context) (measurement, error) {
	return b.runCalls(ctx, func(ctx context.Context, _ int) error { return b.append(ctx, nil) })
}

type benchAppend struct {
	bench `embed:""`
}

// Run measures appends.
func (b *benchAppend) Run(ctx context.Context, std stdio) error {
	return b.run(ctx, std, "append", b.appendAll)
}

type benchRead struct {
	bench `embed:""`
}

// Run measures reads. It reads each event once.
func (b *benchRead) Run(ctx context.Context, std stdio) error {
	return b.run(ctx, std, "read", func(ctx context.Context) (measurement, error) {
		if m, err := b.appendAll(ctx); err != nil {
			return m, err
		}
		return b.runCalls(ctx, func(ctx context.Context, i int) error {
			page, err := b.client.ReadPage(ctx, b.stream, eventstore.At(int64(i)*int64(b.Batch)), b.Batch)
			if err == nil && len(page.Events) != b.Batch {
				err = fmt.Errorf("a read of %s returned %d events instead of %d", b.stream, len(page.Events), b.Batch)
			}
			return err
		})
	})
}

type benchFollow struct {
	bench `embed:""`
}

// Run measures how long events take to reach a subscription. The last event of each append carries the append's start
// time in its metadata.
func (b *benchFollow) Run(ctx context.Context, std stdio) error {
	return b.run(ctx, std, "follow", func(ctx context.Context) (m measurement, err error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		s, err := subscription.Open(ctx, b.client, subscription.Config{Stream: b.stream, Borrowed: true})
		if err != nil {
			return m, err
		}
		defer func() { err = errors.Join(err, s.Close()) }()

		startedAt := time.Now()
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			send := func(ctx context.Context, _ int) error { return b.append(ctx, []byte(time.Since(startedAt).String())) }
			if _, err := b.runCalls(ctx, send); err != nil {
				cancel(err)
			}
		})

		for len(m.calls) < b.Count {
			e, err := s.Recv(ctx)
			if err != nil {
				cancel(err)
				return m, context.Cause(ctx)
			}
			if sent, err := time.ParseDuration(string(e.Original().Metadata)); err == nil {
				m.total = time.Since(startedAt)
				m.calls = append(m.calls, m.total-sent)
			}
		}
		return m, nil
	})
}
