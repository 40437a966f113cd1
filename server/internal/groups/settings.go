package groups

import (
	"slices"
	"strconv"
	"time"
)

// Settings are the settings of a group, with the names and the order of the event that stores them.
type Settings struct {
	Stream          string `json:"stream"`
	Group           string `json:"group"`
	ResolveLinks    bool   `json:"resolveLinkTos,omitempty"`
	Statistics      bool   `json:"extraStatistics,omitempty"`
	MessageTimeout  int32  `json:"messageTimeout,omitempty"` // in milliseconds; what 0 means depends on the version
	StartFrom       int64  `json:"startFrom,omitempty"`      // negative for the end of the stream
	StartPosition   string `json:"startPosition,omitempty"`  // StartFrom as a string, in events that versions from 21.10 on write
	LiveBuffer      int32  `json:"liveBufferSize,omitempty"`
	Buffer          int32  `json:"historyBufferSize,omitempty"`
	MaxRetries      int32  `json:"maxRetryCount,omitempty"`
	ReadBatch       int32  `json:"readBatchSize,omitempty"`
	RoundRobin      bool   `json:"preferRoundRobin,omitempty"` // for groups without a strategy, which only old events have
	CheckpointAfter int32  `json:"checkPointAfter,omitempty"`  // in milliseconds, 0 for never by time
	CheckpointMin   int32  `json:"minCheckPointCount,omitempty"`
	CheckpointMax   int32  `json:"maxCheckPointCount,omitempty"`
	MaxConsumers    int32  `json:"maxSubscriberCount,omitempty"` // 0 for any number
	Strategy        string `json:"namedConsumerStrategy,omitempty"`

	Log  *LogSettings `json:"log,omitempty"` // nil unless the group is on $all
	GRPC bool         `json:"-"`             // they come from a gRPC call, so each dialect checks them as the newest one does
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

// KnownStrategy reports whether there is a strategy with this name. Upper and lower case differ.
func KnownStrategy(name string) bool {
	return slices.Contains([]string{RoundRobin, DispatchToSingle, Pinned, PinnedByCorrelation}, name)
}

// Check returns the reason why the settings are invalid, or "" if they are valid. A real server accepts a negative live
// buffer, but its other groups then stop. Most other useless values are allowed and make the group deliver nothing, as
// on a real server.
func (s *Settings) Check() string {
	if s.LiveBuffer < 0 {
		return "The live buffer size must not be negative."
	}
	return ""
}

// Limits for the memory of a group. Larger settings are accepted, but do not raise them.
const (
	maxBuffer    = 100_000 // events in the buffer, and as many live ones beside it
	MaxInFlight  = 100_000 // outstanding messages
	maxConsumers = 1000
	maxReplayed  = 10_000 // retrying messages before a replay waits
)

// Limits for the size of a page.
const (
	leastRead   = 10
	defaultRead = 20
	mostRead    = 100
)

// buffer returns the size of the buffer.
func (s *Settings) buffer() int { return min(int(s.Buffer), maxBuffer) }

// batch returns how much room the buffer needs before a page is read.
func (s *Settings) batch() int {
	if s.ReadBatch < s.Buffer && s.ReadBatch >= maxBuffer {
		return maxBuffer - 1
	}
	return int(s.ReadBatch)
}

// read returns the size of a page. If it is not positive, nothing is read.
func (s *Settings) read() int { return min(max(int(s.ReadBatch), leastRead), s.parkedRead()) }

// parkedRead returns the size of a page of the parked stream.
func (s *Settings) parkedRead() int {
	if s.ReadBatch == 0 {
		return defaultRead
	}
	return min(int(s.ReadBatch), mostRead)
}

func milliseconds(n int32) time.Duration { return time.Duration(n) * time.Millisecond }
