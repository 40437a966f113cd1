package sqltest

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// This test logs how long a standby takes to continue with the default LeaseTTL, for bench/README.md. It
// checks that the table is right, but not the times.
func TestTakeoverTimes(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	const rounds = 7
	for _, test := range []struct {
		name            string
		signal          syscall.Signal
		isInTransaction bool
	}{
		{"clean stop", syscall.SIGTERM, false},
		{"kill", syscall.SIGKILL, false},
		{"kill in a transaction", syscall.SIGKILL, true},
		{"freeze", syscall.SIGSTOP, false},
		{"freeze in a transaction", syscall.SIGSTOP, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, replica{})
			d.startReady(1)
			var times []time.Duration
			for range rounds {
				times = append(times, d.takeOver(test.signal, test.isInTransaction).Round(10*time.Millisecond))
			}
			require.NoError(t, d.err())
			slices.Sort(times)
			t.Logf("median %v of %v", times[rounds/2], times)
		})
	}
}

// This test logs how long the only instance takes to continue after a kill if it reclaims its lease. It checks that the lease of an
// hour does not hold it up, and that the table is right.
func TestRestartTimes(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	const rounds = 7
	for name, isInTransaction := range map[string]bool{"kill": false, "kill in a transaction": true} {
		t.Run(name, func(t *testing.T) {
			d := newDeployment(t, replica{PodName: "booking-7d4b9-x2x8k", LeaseTTL: time.Hour})
			active := d.startReady(1)
			var times []time.Duration
			for range rounds {
				d.write(1)
				d.awaitCurrent(active)
				openGate := func() {}
				if isInTransaction {
					openGate = d.closeGate(1)
					d.awaitHandlerAtGate()
				}
				began := time.Now()
				d.end(active, syscall.SIGKILL)
				openGate()
				d.write(1)
				active = d.start(1)
				d.awaitCurrent(active)
				times = append(times, time.Since(began).Round(10*time.Millisecond))
			}
			require.NoError(t, d.err())
			slices.Sort(times)
			t.Logf("median %v of %v", times[rounds/2], times)
		})
	}
}

// takeOver starts a standby, and returns the time from a signal for the active pod until a query sees the next event.
func (d *deployment) takeOver(signal syscall.Signal, isInTransaction bool) time.Duration {
	active := d.active(1)
	standby := d.startReady(1)
	time.Sleep(rand.N(1500 * time.Millisecond)) // the interval at which the standby asks for the lease
	d.write(1)                                  // its commit renews the lease, which is the worst case
	d.awaitCurrent(standby)
	require.Same(d.t, active, d.active(1))
	active.stopTraffic()
	openGate := func() {}
	if isInTransaction {
		openGate = d.closeGate(1)
		d.awaitHandlerAtGate()
	}

	began := time.Now()
	if signal == syscall.SIGSTOP {
		require.NoError(d.t, active.Process.Process.Signal(signal))
		defer d.end(active, syscall.SIGKILL)
	} else {
		d.end(active, signal)
	}
	openGate()
	d.await("the standby to get the lease", func() bool { return d.active(1) == standby })
	d.write(1)
	d.awaitCurrent(standby)
	return time.Since(began)
}
