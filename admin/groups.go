package admin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/persistent"
)

// Group is the current state of a persistent subscription.
//
// Some servers report only a summary of a group whose name or stream contains ?, #, / or \. Its buffer counts are then
// 0 and Consumers is nil. In a list, its Settings are zero too, unless the user is an administrator.
type Group struct {
	Stream, Name  string
	Status        string // "Live", "Behind", ...
	Settings      GroupSettings
	PerSecond     float64
	Processed     int64 // deliveries since the server loaded the group, including retries
	LastProcessed int64 // event number of the last checkpoint, -1 before the first one
	LastKnown     int64 // number of the last event of the stream, -1 before the first one; see Lag
	ReadBuffer    int
	LiveBuffer    int64 // cached copies of recently appended events; not a measure of the backlog
	RetryBuffer   int
	InFlight      int // sent to consumers and not yet acknowledged
	Connections   int
	Consumers     []Consumer // set by Admin.Group, but not in lists

	// A group on $all reports these positions instead of LastProcessed and LastKnown, which are then 0. They are zero
	// before the first checkpoint or event, and for groups on other streams.
	LastProcessedPosition, LastKnownPosition eventstore.Position

	// Checkpoint is where the group resumes after a restart, such as After(41). It is zero before the first checkpoint.
	// Some servers do not report a checkpoint that they loaded at startup, in which case only administrators see it.
	Checkpoint eventstore.Checkpoint
	// OldestWaiting is when the oldest event included in Lag was written. Because servers do not report which event
	// that is, this is the time of the newest candidate, and the real event may be older. It is exact if Lag is exact
	// and messages are completed in order. It is zero if there is no backlog or the events cannot be read. If only
	// replayed messages wait, it is the time of the replay.
	OldestWaiting time.Time
	// Filter describes the server-side filter of a group on $all, such as `stream prefix "order-"`. It is empty if the
	// group has none, or if the user may not read it. By default, only administrators may.
	Filter string

	lag     lagRange
	parked  int64
	counted bool // the number of dead-lettered messages is known
	summary bool // the data came from listing the groups, where the server omits buffer counts and consumers
}

// Parked returns the number of parked messages, or false if they could not be counted. By default only administrators
// may count them.
func (g *Group) Parked() (int64, bool) { return g.parked, g.counted }

func (g *Group) isLive() bool { return strings.Contains(g.Status, "Live") }

// GroupSettings are the settings of a group as the server reports them. To create or update a group, convert them to
// [persistent.Settings] with [GroupSettings.ForCreate].
type GroupSettings struct {
	ResolveLinks    bool
	StartFrom       int64               // -1 for the end; 0 for a group on $all
	StartPosition   eventstore.Position // where a group on $all begins; -1 in both fields for the end
	MessageTimeout  time.Duration
	ExtraStatistics bool
	MaxRetries      int
	LiveBuffer      int
	Buffer          int
	ReadBatch       int
	CheckpointAfter time.Duration
	MinCheckpoint   int
	MaxCheckpoint   int
	MaxSubscribers  int
	Strategy        string // "RoundRobin", "DispatchToSingle", "Pinned", "PinnedByCorrelation"
}

// longestTimeout is what package persistent sends as the message timeout when the user asks for no timeout.
const longestTimeout = math.MaxInt32 * time.Millisecond

// ForCreate converts the settings for [persistent.Create] and [persistent.Update], so that you can recreate a group on
// another server or under another name. The filter of a group on $all is not included, because servers do not report
// it.
func (s GroupSettings) ForCreate() persistent.Settings {
	from := eventstore.Start
	switch {
	case s.StartFrom < 0 || s.StartPosition.Commit < 0:
		from = eventstore.End
	case s.StartFrom > 0:
		from = eventstore.At(s.StartFrom)
	case s.StartPosition != eventstore.Position{}:
		from = eventstore.AtPosition(s.StartPosition)
	}

	timeout, checkpointAfter := s.MessageTimeout, s.CheckpointAfter
	if timeout == 0 || timeout == longestTimeout {
		timeout = persistent.Never // Older releases of this library stored "no timeout" as 0, so accept both forms.
	}
	checkpointAfter = cmp.Or(checkpointAfter, persistent.Never)
	return persistent.Settings{
		From:            from,
		RawLinks:        !s.ResolveLinks,
		MessageTimeout:  timeout,
		MaxRetries:      s.MaxRetries,
		Buffer:          s.Buffer,
		ReadBatch:       s.ReadBatch,
		LiveBuffer:      s.LiveBuffer,
		CheckpointAfter: checkpointAfter,
		CheckpointMin:   s.MinCheckpoint,
		CheckpointMax:   s.MaxCheckpoint,
		MaxSubscribers:  s.MaxSubscribers,
		Strategy:        persistent.Strategy(s.Strategy),
		ExtraStatistics: s.ExtraStatistics,
	}
}

// Consumer is a client that is connected to a group.
type Consumer struct {
	From      string  `json:"from"`
	User      string  `json:"username"`
	PerSecond float64 `json:"averageItemsPerSecond"`
	Processed int64   `json:"totalItemsProcessed"`
	Slots     int     `json:"availableSlots"`
	InFlight  int     `json:"inFlightMessages"`
	Name      string  `json:"connectionName"` // of its connection; empty if the server does not report it
}

// group is the server's JSON for a persistent subscription. When listing subscriptions, the server omits some keys.
type group struct {
	Stream        string     `json:"eventStreamId"`
	Name          string     `json:"groupName"`
	Status        string     `json:"status"`
	Config        settings   `json:"config"`
	PerSecond     float64    `json:"averageItemsPerSecond"`
	Processed     int64      `json:"totalItemsProcessed"`
	LastProcessed int64      `json:"lastProcessedEventNumber"`
	LastKnown     int64      `json:"lastKnownEventNumber"`
	ReadBuffer    int        `json:"readBufferCount"`
	LiveBuffer    int64      `json:"liveBufferCount"`
	RetryBuffer   int        `json:"retryBufferCount"`
	InFlight      int        `json:"totalInFlightMessages"`
	Outstanding   int        `json:"outstandingMessagesCount"` // since 20.6, when InFlight omits HTTP deliveries
	Connections   int        `json:"connectionCount"`
	Consumers     []Consumer `json:"connections"`

	// Since 21.6, servers also send the last checkpointed and the last known event as strings. If there is no such
	// event, the string is null and the numeric field is 0.
	LastProcessedText  json.RawMessage `json:"lastCheckpointedEventPosition"`
	LastProcessedText6 json.RawMessage `json:"lastProcessedEventPosition"` // only 21.6
	LastKnownText      json.RawMessage `json:"lastKnownEventPosition"`
}

type settings struct {
	ResolveLinks    bool   `json:"resolveLinktos"`
	StartFrom       int64  `json:"startFrom"`
	StartPosition   string `json:"startPosition"` // from 21.6 on
	MessageTimeout  int64  `json:"messageTimeoutMilliseconds"`
	ExtraStatistics bool   `json:"extraStatistics"`
	MaxRetries      int    `json:"maxRetryCount"`
	LiveBuffer      int    `json:"liveBufferSize"`
	Buffer          int    `json:"bufferSize"`
	ReadBatch       int    `json:"readBatchSize"`
	CheckpointAfter int64  `json:"checkPointAfterMilliseconds"`
	MinCheckpoint   int    `json:"minCheckPointCount"`
	MaxCheckpoint   int    `json:"maxCheckPointCount"`
	MaxSubscribers  int    `json:"maxSubscriberCount"`
	Strategy        string `json:"namedConsumerStrategy"`
}

// eventNumber corrects an event number in a consumer group's statistics. It returns -1 if there is no such event.
// For a group on $all, which has no event numbers, it changes nothing.
func (g *group) eventNumber(number int64, texts ...json.RawMessage) int64 {
	// Newer servers report "no event" as the number 0, which looks like a stream's first event. They also send the
	// number as a string, and that is null for "no event", so check the string.
	for _, text := range texts {
		if string(text) == "null" && g.Stream != eventstore.AllStreams {
			return -1
		}
	}
	return number
}

// positionIn parses a log position such as C:12/P:12. It returns zero for other text, such as an event number.
func positionIn(text string) eventstore.Position {
	var p eventstore.Position
	if _, err := fmt.Sscanf(strings.Trim(text, `"`), "C:%d/P:%d", &p.Commit, &p.Prepare); err != nil {
		return eventstore.Position{}
	}
	return p
}

func (g *group) toGroup() Group {
	c := &g.Config
	return Group{
		Stream:                g.Stream,
		Name:                  g.Name,
		Status:                g.Status,
		PerSecond:             g.PerSecond,
		Processed:             g.Processed,
		LastProcessed:         g.eventNumber(g.LastProcessed, g.LastProcessedText, g.LastProcessedText6),
		LastKnown:             g.eventNumber(g.LastKnown, g.LastKnownText),
		ReadBuffer:            g.ReadBuffer,
		LiveBuffer:            g.LiveBuffer,
		RetryBuffer:           g.RetryBuffer,
		InFlight:              max(g.InFlight, g.Outstanding),
		Connections:           max(g.Connections, len(g.Consumers)),
		Consumers:             g.Consumers,
		LastProcessedPosition: positionIn(cmp.Or(string(g.LastProcessedText), string(g.LastProcessedText6))),
		LastKnownPosition:     positionIn(string(g.LastKnownText)),
		Settings: GroupSettings{
			StartFrom:       c.StartFrom,
			StartPosition:   positionIn(c.StartPosition),
			ResolveLinks:    c.ResolveLinks,
			MessageTimeout:  time.Duration(c.MessageTimeout) * time.Millisecond,
			ExtraStatistics: c.ExtraStatistics,
			MaxRetries:      c.MaxRetries,
			LiveBuffer:      c.LiveBuffer,
			Buffer:          c.Buffer,
			ReadBatch:       c.ReadBatch,
			CheckpointAfter: time.Duration(c.CheckpointAfter) * time.Millisecond,
			MinCheckpoint:   c.MinCheckpoint,
			MaxCheckpoint:   c.MaxCheckpoint,
			MaxSubscribers:  c.MaxSubscribers,
			Strategy:        c.Strategy,
		},
	}
}

// settingsOf converts a group's entry in the server's configuration stream to GroupSettings.
func settingsOf(c *groupconfig.Group) GroupSettings {
	s := GroupSettings{
		ResolveLinks:    c.ResolveLinks,
		MessageTimeout:  time.Duration(c.MessageTimeout) * time.Millisecond,
		ExtraStatistics: c.Statistics,
		MaxRetries:      c.MaxRetries,
		LiveBuffer:      c.LiveBuffer,
		Buffer:          c.Buffer,
		ReadBatch:       c.ReadBatch,
		CheckpointAfter: time.Duration(c.CheckpointAfter) * time.Millisecond,
		MinCheckpoint:   c.CheckpointMin,
		MaxCheckpoint:   c.CheckpointMax,
		MaxSubscribers:  c.MaxSubscribers,
		Strategy:        c.Strategy,
	}
	s.StartFrom, _ = c.From.Number()
	s.StartPosition, _ = c.From.Position()
	if c.From.IsEnd() && c.Stream == eventstore.AllStreams {
		s.StartPosition = eventstore.Position{Commit: -1, Prepare: -1}
	} else if c.From.IsEnd() {
		s.StartFrom = -1
	}
	return s
}
