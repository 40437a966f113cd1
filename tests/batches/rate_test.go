package batches_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/server"
)

const distantRoundTrip = 50 * time.Millisecond

// distantClient returns another client of the server.
func (r *recorder) distantClient(bytesPerSecond int, opts ...eventstore.Option) *eventstore.Client {
	distance := faultnet.Distance{Inner: r.Server, RoundTrip: distantRoundTrip, BytesPerSecond: bytesPerSecond}
	return r.Client(r.t, append(opts, eventstore.WithDialer(distance.Dial))...)
}

// The time is virtual, so the result does not depend on the machine. The limits leave room for a round trip that depends on
// the schedule of the goroutines. The server reorders the requests of ops, and not those of admin.
func TestRateWithADistantServer(t *testing.T) {
	for name, test := range map[string]struct {
		load  appendLoad
		login string
		least float64 // of the rate of appends that are sent one by one
	}{
		"4 callers":                {appendLoad{pending: 4, callers: true}, "ops", 0.85},
		"128 callers":              {appendLoad{pending: 128, callers: true}, "ops", 0.85},
		"exact versions":           {appendLoad{pending: 128, exact: true}, "admin", 0.85},
		"exact versions, reorders": {appendLoad{pending: 128, exact: true}, "ops", 0.3},
		"Any":                      {appendLoad{pending: 128}, "ops", 0.4},
	} {
		t.Run(name, func(t *testing.T) {
			record(t, server.Dialect2310(), func(t *testing.T, r *recorder) {
				c, load := r.distantClient(0, eventstore.WithCredentials(test.login, "changeit")), test.load
				together := load.run(t, c, "together", 10*load.pending)
				load.oneByOne = true
				ratio := load.run(t, c, "one by one", 10*load.pending).Seconds() / together.Seconds()
				t.Logf("%.3f times the rate of appends that are sent one by one", ratio)
				require.GreaterOrEqual(t, ratio, test.least)
			})
		})
	}
}

// The time is virtual, and only the server needs any.
func TestRateWithACostlyServer(t *testing.T) {
	for _, load := range []appendLoad{{pending: 128}, {pending: 1024}, {pending: 128, callers: true}} {
		synctest.Test(t, func(t *testing.T) {
			took := func(batches bool) time.Duration {
				network := scripted.Listen(t, scripted.Identified(costly(time.Sleep)))
				c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithBatches(batches))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				return load.run(t, c, "s", 2*load.pending)
			}
			require.Less(t, 4*took(true), took(false))
		})
	}
}
