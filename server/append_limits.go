package server

import (
	"cmp"
	"fmt"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// KurrentDB 26.1 rejects settings for the append size and the event size above these values, so we do too.
const (
	largestAppend = 256 << 20
	largestEvent  = 16 << 20
)

// applyAppendLimits validates the configured size limits for appends and events, as a real server does at startup, and
// stores them in rules.
func (cfg *Config) applyAppendLimits(rules *core.Rules) error {
	size, event := cfg.MaxAppendSize, cfg.MaxAppendEventSize
	largest := core.MaxEventSize
	if rules.Kurrent {
		largest = largestAppend
	}
	largestOfEvent := min(cmp.Or(size, largestEvent), largestEvent)

	switch {
	case size < 0 || size > largest:
		return fmt.Errorf("Config.MaxAppendSize must be between 1 and %d bytes in this dialect, or 0 for the default, got %d", largest, size)
	case event != 0 && !rules.Kurrent:
		return fmt.Errorf("Config.MaxAppendEventSize is %d, but only dialects 26.0 and 26.1 support it: use one of them, or set MaxAppendSize instead", event)
	case event < 0 || event > largestOfEvent:
		return fmt.Errorf("Config.MaxAppendEventSize must be between 1 and %d bytes and at most MaxAppendSize, or 0 for the default, got %d", largestOfEvent, event)
	case event == 0 && rules.Kurrent && size < largestEvent:
		event = size
	}

	rules.MaxAppendSize = size
	rules.MaxAppendEventSize = event
	return nil
}
