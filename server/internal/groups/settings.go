package groups

import (
	"slices"
	"strconv"
	"time"
)

// Settings configures a group. The JSON keys and their order match the stored configuration event.
type Settings struct {
	Stream          string `json:"stream"`
	Group           string `json:"group"`
	ResolveLinks    bool   `json:"resolveLinkTos,omitempty"`
	Statistics      bool   `json:"extraStatistics,omitempty"`
	MessageTimeout  int32  `json:"messageTimeout,omitempty"` // in milliseconds; see Rules.ZeroTimeout for 0
	StartFrom       int64  `json:"startFrom,omitempty"`      // negative for the end of the stream
	StartPosition   string `json:"startPosition,omitempty"`  // how 21.10 and later store StartFrom
	LiveBuffer      int32  `json:"liveBufferSize,omitempty"`
	Buffer          int32  `json:"historyBufferSize,omitempty"`
	MaxRetries      int32  `json:"maxRetryCount,omitempty"`
	ReadBatch       int32  `json:"readBatchSize,omitempty"`
	RoundRobin      bool   `json:"preferRoundRobin,omitempty"` // used if Strategy is empty, as in old events
	CheckpointAfter int32  `json:"checkPointAfter,omitempty"`  // in milliseconds; 0 disables timed checkpoints
	CheckpointMin   int32  `json:"minCheckPointCount,omitempty"`
	CheckpointMax   int32  `json:"maxCheckPointCount,omitempty"`
	MaxConsumers    int32  `json:"maxSubscriberCount,omitempty"` // 0 leaves only the server's own limit
	Strategy        string `json:"namedConsumerStrategy,omitempty"`

	Log  *LogSettings `json:"log,omitempty"` // nil unless the group is on $all
	GRPC bool         `json:"-"`             // set for gRPC requests, which every dialect validates by the newest rules
}

// StartText returns the event number or the position at which the group begins.
func (s *Settings) StartText() string {
	switch {
	case s.Log == nil:
		return strconv.FormatInt(s.StartFrom, 10)
	case s.Log.FromEnd:
		return NoPosition.String()
	}
	return s.Log.Start.String()
}

// The names of the strategies.
const (
	RoundRobin          = "RoundRobin"
	DispatchToSingle    = "DispatchToSingle"
	Pinned              = "Pinned"
	PinnedByCorrelation = "PinnedByCorrelation"
)

// StrategyName returns name. If it is empty, the flag that older clients and stored groups have instead decides.
func StrategyName(name string, preferRoundRobin bool) string {
	switch {
	case name != "":
		return name
	case preferRoundRobin:
		return RoundRobin
	}
	return DispatchToSingle
}

// KnownStrategy reports whether name is a consumer strategy. The comparison is case-sensitive.
func KnownStrategy(name string) bool {
	return slices.Contains([]string{RoundRobin, DispatchToSingle, Pinned, PinnedByCorrelation}, name)
}

// Check returns the reason why the settings are invalid, or "" if they are valid. Like EventStoreDB, it accepts most
// useless values, and the group then delivers nothing.
func (s *Settings) Check() string {
	// EventStoreDB accepts a negative size, but that stops its other groups, so we reject it.
	if s.LiveBuffer < 0 {
		return "The live buffer size must not be negative."
	}
	return ""
}

// These limits bound the memory that a group uses. Larger settings are accepted, but have no further effect.
const (
	maxBuffer    = 100_000 // applies separately to the history buffer and to the live buffer
	MaxInFlight  = 100_000 // how many messages may await an ack
	maxConsumers = 1000
	maxReplayed  = 10_000 // a replay of parked messages pauses while the retry queue is this long
)

// These constants bound how many events a group reads in one page.
const (
	minPageSize     = 10
	defaultPageSize = 20
	maxPageSize     = 100
)

// buffer returns how many events the group may queue for delivery: the configured size, capped to bound memory.
func (s *Settings) buffer() int { return min(int(s.Buffer), maxBuffer) }

// batch returns the group's read batch size. The group reads more stored events only when its delivery buffer has space
// for more than this many.
func (s *Settings) batch() int {
	// Keep the batch size below maxBuffer, the cap on the buffer's real size. Otherwise, the group would wait forever
	// for enough free space to read a batch.
	if s.ReadBatch < s.Buffer && s.ReadBatch >= maxBuffer {
		return maxBuffer - 1
	}
	return int(s.ReadBatch)
}

// pageSize returns how many stored events to read at a time. If ReadBatch is negative, so is this, and nothing is read.
func (s *Settings) pageSize() int { return min(max(int(s.ReadBatch), minPageSize), s.parkedPageSize()) }

// parkedPageSize returns how many events to read per page when replaying parked messages.
func (s *Settings) parkedPageSize() int {
	if s.ReadBatch == 0 {
		return defaultPageSize
	}
	return min(int(s.ReadBatch), maxPageSize)
}

func milliseconds(n int32) time.Duration { return time.Duration(n) * time.Millisecond }
