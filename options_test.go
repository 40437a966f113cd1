package eventstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheHeartbeatDependsOnTheProtocol(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		target string
		opts   []Option
		want   []time.Duration // interval, timeout, leader check
	}{
		{"tcp://a", nil, []time.Duration{2000 * ms, 1500 * ms, 3500 * ms}},
		{"tcp://a?heartbeatTimeout=5s", nil, []time.Duration{2000 * ms, 5000 * ms, 7000 * ms}},
		{"kurrentdb://a", nil, []time.Duration{10_000 * ms, 10_000 * ms, 3500 * ms}},
		{"kurrentdb://a?keepAliveInterval=0", nil, []time.Duration{10_000 * ms, 10_000 * ms, 3500 * ms}},
		{"kurrentdb://a?keepAliveInterval=500", nil, []time.Duration{500 * ms, 10_000 * ms, 2000 * ms}},
		{"kurrentdb://a?keepAliveTimeout=500", nil, []time.Duration{10_000 * ms, 500 * ms, 2500 * ms}},
		{"kurrentdb://a?heartbeatInterval=10s&heartbeatTimeout=10s", nil, []time.Duration{10_000 * ms, 10_000 * ms, 20_000 * ms}},
		{"kurrentdb://a?keepAliveInterval=500", []Option{WithHeartbeat(30*ms, 20*ms)}, []time.Duration{30 * ms, 20 * ms, 50 * ms}},
	} {
		parsed, err := ParseTarget(tt.target)
		require.NoError(t, err)
		o, err := configure(parsed, tt.opts)
		require.NoError(t, err)
		require.Equal(t, tt.want, []time.Duration{o.HeartbeatInterval, o.HeartbeatTimeout, o.LeaderCheckInterval}, tt.target)
	}
}
