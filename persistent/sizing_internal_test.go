package persistent

import (
	"cmp"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

// starvedSizing returns four handlers that need 10 ms for a message, and are idle because a round trip takes 90 ms. In
// one second they have used their whole window of 10, and they need 40.
func starvedSizing() (sizing, sizingInput) {
	settings := &groupconfig.Group{Settings: groupconfig.Settings{MaxRetries: 10}}
	s := sizing{
		size:      defaultWindow,
		running:   4,
		roundTrip: 90 * time.Millisecond,
		handling:  average{mean: float64(10 * time.Millisecond)},
		current:   measurement{busy: time.Second, finished: 100},
	}
	return s, sizingInput{cfg: &Config{}, timeout: 32 * time.Second, settings: settings, lastSettings: settings}
}

func TestSizingDecidesTheSize(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*sizing, *sizingInput)
		size   int // 0 for no resize
		advice string
	}{
		{"starved", func(*sizing, *sizingInput) {}, 80, ""},
		{"delayed nacks", func(_ *sizing, in *sizingInput) { in.delayed = 2 }, 96, ""},
		{"short timeout", func(_ *sizing, in *sizingInput) { in.timeout = 800 * time.Millisecond }, 44, ""},
		{"close to the limit", func(s *sizing, _ *sizingInput) { s.bytes.mean = windowBytes / 100 }, 100, ""},
		{"expired series", func(s *sizing, _ *sizingInput) { s.seriesLength = 8 }, 80, ""},
		{"busy", func(s *sizing, _ *sizingInput) { s.current.busy = 4 * time.Second }, 0, ""},
		{"few messages", func(s *sizing, _ *sizingInput) { s.current.finished = 49 }, 0, ""},
		{"large messages", func(s *sizing, _ *sizingInput) {
			s.size = 100
			s.bytes.mean = windowBytes / 32
		}, 32, ""},
		{"outage", func(s *sizing, _ *sizingInput) {
			s.size = 100
			s.outcomes.failed = math.MaxUint64
		}, defaultWindow, ""},
		{"pinned", func(_ *sizing, in *sizingInput) { in.settings.Strategy = "Pinned" }, 0, "need a window of 40"},
		{"fixed and half delayed", func(_ *sizing, in *sizingInput) {
			in.cfg.Window = 10
			in.delayed = 5
		}, 0, "wait for a retry"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, in := starvedSizing()
			test.change(&s, &in)
			s.evaluate(in, time.Second)

			require.Equal(t, test.size, cmp.Or(s.resize, &resize{}).size)
			if test.advice == "" {
				require.NoError(t, s.advice)
			} else {
				require.ErrorContains(t, s.advice, test.advice)
			}
		})
	}
}

func TestSizingLimitsTheSize(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*sizing, *sizingInput)
		limit  int
		advice string
	}{
		{"default", func(*sizing, *sizingInput) {}, largestWindow, "more workers"},
		{"fixed", func(_ *sizing, in *sizingInput) { in.cfg.Window = 50 }, 50, "increase Config.Window"},
		{"Recv", func(s *sizing, _ *sizingInput) { s.running = 0 }, 10, "use Run"},
		{"settings pending", func(_ *sizing, in *sizingInput) { in.settings = nil }, 10, ""},
		{"settings unreadable", func(_ *sizing, in *sizingInput) {
			in.settings = nil
			in.settingsUnreadable = true
		}, 10, "could not read"},
		{"few retries", func(_ *sizing, in *sizingInput) { in.cfg.MaxRetries = keptRetries }, 10, "too few retries"},
		{"long series", func(s *sizing, _ *sizingInput) {
			s.seriesLength = 8
			s.seriesEnd = time.Second
		}, 10, "too few retries"},
		{"after an outage", func(s *sizing, _ *sizingInput) { s.outcomes.quietEnd = time.Second }, 10, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, in := starvedSizing()
			test.change(&s, &in)

			limit, advice := s.sizeLimit(in)
			require.Equal(t, test.limit, limit)
			require.Contains(t, advice, test.advice)
			require.Equal(t, test.advice == "", advice == "")
		})
	}
}

func TestSizingShrinksForALateMessage(t *testing.T) {
	const timeout = 4 * time.Second
	slow := average{mean: float64(time.Second)}

	for _, test := range []struct {
		name   string
		sizing sizing
		waited time.Duration
		want   *resize
	}{
		{"in time", sizing{size: 10, running: 2}, time.Second, nil},
		{"late in Run", sizing{size: 10, running: 2}, time.Second + 1, &resize{size: 2, timeout: timeout, isLate: true}},
		{"Recv has paused", sizing{size: 10}, timeout, nil},
		{"Recv is slow", sizing{size: 10, handling: slow}, timeout, &resize{size: 1, isLate: true}},
		{"already resizing", sizing{size: 10, running: 2, resize: &resize{size: 20}}, timeout, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			require.Equal(t, test.want, test.sizing.resizeForWait(test.waited, timeout))
		})
	}
}

func TestSizingSetsTheNextSize(t *testing.T) {
	for _, test := range []struct {
		name      string
		window    int
		resize    resize
		size      int
		meanTime  time.Duration
		hasAdvice bool
	}{
		{"lost", 0, resize{size: 200}, defaultWindow, 10 * time.Millisecond, false},
		{"lost with a fixed window", 100, resize{size: 4}, 100, 10 * time.Millisecond, false},
		{"grown", 0, resize{size: 200, phase: resizeLeft}, 200, 10 * time.Millisecond, false},
		{"late", 0, resize{size: 4, phase: resizeLeft, isLate: true}, 4, time.Second, false},
		{"late with a fixed window", 100, resize{size: 4, phase: resizeLeft, isLate: true}, 4, time.Second, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, in := starvedSizing()
			s.size = 100
			s.resize = &test.resize
			in.cfg.Window = test.window

			if s.phase() == resizeLeft {
				s.applyResize(in)
			} else {
				s.resetAfterLoss(in.cfg)
			}

			require.Equal(t, test.size, s.size)
			require.Equal(t, test.meanTime, s.meanTime())
			require.Equal(t, test.hasAdvice, s.advice != nil)
		})
	}
}
