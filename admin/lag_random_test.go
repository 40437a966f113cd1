package admin_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// Each sample follows some random steps. A consumer then takes all messages, so that the count does not depend on any
// figure of the server.
func TestLagEqualsACountOfTheWaitingMessages(t *testing.T) {
	var samples, exact int
	for i, name := range server.DialectNames() {
		dialect, err := server.ParseDialect(name)
		require.NoError(t, err)
		for j, stream := range []string{"jobs-é", eventstore.AllStreams} {
			if testenv.ByLane((i+j)%4 != 1, false) { // the fast lane has a quarter of the pairs
				continue
			}
			for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
				t.Run(fmt.Sprintf("%s/%s/seed=%d", name, stream, seed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := &randomRun{rand: rand.New(rand.NewPCG(seed, uint64(2*i+j))), stream: stream}
						r.fixture = newFixture(t, server.Config{Dialect: dialect, DB: t.TempDir()}, j == 1 || r.rand.IntN(2) == 0)
						defer r.leave()
						for n := range 12 {
							if n%4 == 0 {
								r.createGroup(fmt.Sprint("g", n))
							}
							for range 3 + r.rand.IntN(12) {
								r.step()
							}
							samples++
							if r.sample() {
								exact++
							}
						}
					})
				})
			}
		}
	}
	t.Logf("%d of %d samples are exact", exact, samples)
	if samples >= 200 { // a single run, as with -run or SEED, proves no share
		require.Greater(t, exact, samples/2)
	}
}

type randomRun struct {
	*fixture

	rand          *rand.Rand
	stream, group string
	settings      persistent.Settings
	consumer      *persistent.Subscription
	held          []*persistent.Message
	appended      int64
	steps         []string
}

func (r *randomRun) record(format string, args ...any) {
	r.steps = append(r.steps, fmt.Sprintf(format, args...))
}

func (r *randomRun) createGroup(name string) {
	r.leave()
	if r.group != "" {
		require.NoError(r, persistent.Delete(r.Context(), r.client, r.stream, r.group))
	}
	s := persistent.DefaultSettings()
	s.MessageTimeout, s.MaxRetries = persistent.Never, 1000
	s.Buffer, s.LiveBuffer, s.ReadBatch = 12+r.rand.IntN(30), 5+r.rand.IntN(60), 2+r.rand.IntN(9)
	s.CheckpointMin, s.CheckpointMax = 1+r.rand.IntN(10), 10+r.rand.IntN(30)
	s.Strategy = []persistent.Strategy{persistent.StrategyRoundRobin, persistent.StrategyPinned}[r.rand.IntN(4)/3]
	kind := r.rand.IntN(6)
	switch {
	case kind < 3:
		s.From = eventstore.End
	case kind == 3 && r.stream == eventstore.AllStreams:
		s.Where = eventstore.EventTypePrefix("even")
	}
	r.group, r.settings = name, s
	r.settings.Where = eventstore.Filter{} // Update keeps it
	r.record("create %+v, kind %d", s, kind)
	if kind == 0 && r.stream != eventstore.AllStreams {
		r.createAtTheMovingEnd(r.stream, name, s)
		return
	}
	require.NoError(r, persistent.Create(r.Context(), r.client, r.stream, name, s))
}

func (r *randomRun) step() {
	ctx := r.Context()
	switch n := r.rand.IntN(22); {
	case n < 6:
		count := 1 + r.rand.IntN(40)
		r.record("append %d", count)
		r.append("jobs-é", count)
		r.appended += int64(count)
	case n < 13:
		r.consume(1 + r.rand.IntN(50))
	case n < 15:
		r.record("leave")
		r.leave()
	case n < 16:
		r.record("update")
		r.leave()
		require.NoError(r, persistent.Update(ctx, r.client, r.stream, r.group, r.settings))
	case n < 17:
		r.record("restart")
		r.leave()
		r.restart()
	case n < 18:
		r.record("replay")
		require.NoError(r, r.admin.ReplayParked(ctx, r.stream, r.group))
	case n < 19:
		before := r.rand.Int64N(r.appended + 1)
		r.record("truncate before %d of %d", before, r.appended)
		require.NoError(r, r.client.TruncateBefore(ctx, "jobs-é", before))
	default:
		r.record("pause")
		time.Sleep(5 * time.Second)
	}
	time.Sleep(100 * time.Millisecond)
}

// receive joins if necessary, and returns nil when no message comes.
func (r *randomRun) receive() *persistent.Message {
	if r.consumer == nil {
		var err error
		r.consumer, err = persistent.Join(r.Context(), r.client, persistent.Config{Stream: r.stream, Group: r.group, Window: 8, AckEvery: 1})
		require.NoError(r, err)
	}
	ctx, cancel := context.WithTimeout(r.Context(), 1500*time.Millisecond)
	defer cancel()
	m, err := r.consumer.Recv(ctx)
	if err != nil {
		require.ErrorIs(r, err, context.DeadlineExceeded)
	}
	return m
}

func (r *randomRun) consume(count int) {
	did := ""
	for ; count > 0; count-- {
		m := r.receive()
		if m == nil {
			break
		}
		switch r.rand.IntN(40) {
		case 0:
			did, r.held = did+"h", append(r.held, m)
		case 1:
			did += "r"
			require.NoError(r, m.Nack(r.Context(), persistent.ActionRetry, ""))
		case 2:
			did += "p"
			require.NoError(r, m.Nack(r.Context(), persistent.ActionPark, "poison"))
		default:
			did += "."
			require.NoError(r, m.Ack(r.Context()))
		}
	}
	r.record("consume %s", did)
}

func (r *randomRun) leave() {
	if r.consumer != nil {
		require.NoError(r, r.consumer.Close())
		time.Sleep(100 * time.Millisecond)
	}
	r.consumer, r.held = nil, nil
}

// sample compares the group with a count, and reports whether its lag is exact.
func (r *randomRun) sample() bool {
	time.Sleep(time.Duration(1+r.rand.IntN(6)) * time.Second)
	g := r.fixture.group(r.stream, r.group)

	var waiting int64
	var oldest time.Time
	finish := func(m *persistent.Message) {
		waiting++
		if m.Event != nil && (oldest.IsZero() || m.Event.Created.Before(oldest)) {
			oldest = m.Event.Created
		}
		if m.Event == nil { // a replayed message whose event is truncated
			oldest = time.Unix(1, 0)
		}
		require.NoError(r, m.Ack(r.Context()))
	}
	for _, m := range r.held {
		finish(m)
	}
	r.held = nil
	for m := r.receive(); m != nil; m = r.receive() {
		finish(m)
	}

	about := fmt.Sprintf("%d wait\n%+v\n%q", waiting, g, r.steps)
	require.LessOrEqual(r, g.Lag(), waiting, about)
	if !g.LagIsLowerBound() {
		require.Equal(r, waiting, g.Lag(), about)
	}
	if most, known := g.LagAtMost(); known {
		require.GreaterOrEqual(r, most, waiting, about)
	}
	if !g.OldestWaiting.IsZero() {
		require.Positive(r, waiting, about)
		require.False(r, g.OldestWaiting.Before(oldest), "the oldest is of %v; %s", oldest, about)
	}
	r.record("SAMPLE of %d", waiting)
	return !g.LagIsLowerBound()
}
