package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
)

// Group is the present state of a persistent subscription. In a list, the fields that say so can be zero.
type Group struct {
	Stream, Name  string
	Status        string        // "Live", "Behind", ...
	Settings      GroupSettings // can be zero in a list
	PerSecond     float64
	Processed     int64 // total number of messages
	LastProcessed int64 // event number of the last checkpoint, -1 before the first one
	LastKnown     int64 // number of the last event of the stream, -1 before the first one; see Lag
	ReadBuffer    int   // can be zero in a list, like the next two fields
	LiveBuffer    int64
	RetryBuffer   int
	InFlight      int // sent to consumers and not acknowledged yet
	Connections   int
	Consumers     []Consumer // not in a list

	// A group on $all has these positions instead of LastProcessed and LastKnown, which are 0. A position is zero
	// before the first checkpoint or event, and for other groups.
	LastProcessedPosition, LastKnownPosition eventstore.Position

	Checkpoint    eventstore.Checkpoint // the stored checkpoint, after the last finished event; zero (Start) if there is none
	OldestWaiting time.Time             // when the oldest waiting event was written; zero if there is none, or it is unknown
	Filter        string                // the server-side filter of a group on $all; "" if it has none, or it cannot be read
}

// LagIsLowerBound reports whether more messages may wait than Lag says.
func (g *Group) LagIsLowerBound() bool { return !g.isLive() && g.Stream == eventstore.AllStreams }

// Lag returns the number of messages that are neither acknowledged nor parked. While the Status is "Live", the server has
// all of them in memory, and the number is exact.
//
// Otherwise Lag is the number of events after the last checkpoint, and some of them may be acknowledged already. Such a
// group knows only the events that it has read. So LastKnown is then read from the stream, if the server offers streams over
// HTTP and the user may read it. Servers from 20.6 on need the option EnableAtomPubOverHttp for that. Without it, and for a
// group on $all, more events can wait than Lag says.
func (g *Group) Lag() int64 {
	inMemory := int64(g.ReadBuffer + g.RetryBuffer + g.InFlight) // the live buffer has copies of these and older events
	if g.isLive() && g.Settings != (GroupSettings{}) {
		return inMemory
	}
	return max(g.LastKnown-max(g.LastProcessed, g.Settings.StartFrom-1, -1), inMemory)
}

func (g *Group) isLive() bool { return strings.Contains(g.Status, "Live") }

// GroupSettings are the settings of a group as the server reports them. To create or update a group, use
// persistent.Settings, which ForCreate returns.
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

// longestTimeout is the MessageTimeout that package persistent sends for Never.
const longestTimeout = math.MaxInt32 * time.Millisecond

// ForCreate returns the settings as persistent.Create and persistent.Update take them, so that a group can be created
// again, on another server or under another name. Servers do not report the filter of a group on $all, so set it again.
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
		timeout = persistent.Never // 0 is what older versions of package persistent sent for it
	}
	if checkpointAfter == 0 {
		checkpointAfter = persistent.Never
	}
	return persistent.Settings{
		From: from, RawLinks: !s.ResolveLinks, MessageTimeout: timeout, MaxRetries: s.MaxRetries,
		Buffer: s.Buffer, ReadBatch: s.ReadBatch, LiveBuffer: s.LiveBuffer,
		CheckpointAfter: checkpointAfter, CheckpointMin: s.MinCheckpoint, CheckpointMax: s.MaxCheckpoint,
		MaxSubscribers: s.MaxSubscribers, Strategy: persistent.Strategy(s.Strategy), ExtraStatistics: s.ExtraStatistics,
	}
}

// Consumer is a client that has joined a group.
type Consumer struct {
	From      string  `json:"from"`
	User      string  `json:"username"`
	PerSecond float64 `json:"averageItemsPerSecond"`
	Processed int64   `json:"totalItemsProcessed"`
	Slots     int     `json:"availableSlots"`
	InFlight  int     `json:"inFlightMessages"`
}

// group is a group in the JSON of a server. In a list it has fewer keys.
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
	Outstanding   int        `json:"outstandingMessagesCount"` // from 20.6 on, when InFlight leaves out messages taken over HTTP
	Connections   int        `json:"connectionCount"`
	Consumers     []Consumer `json:"connections"`

	// Servers from 21.6 on send LastProcessed and LastKnown also as text. A text is null when there is no such event,
	// and the number is then 0.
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

// eventNumber returns the event number that a server has sent as a number and as texts, or -1 when a text is null.
func (g *group) eventNumber(number int64, texts ...json.RawMessage) int64 {
	for _, text := range texts {
		if string(text) == "null" && g.Stream != eventstore.AllStreams {
			return -1
		}
	}
	return number
}

// positionIn returns the position in a text such as C:12/P:12, and zero if the text has an event number or nothing.
func positionIn(text string) eventstore.Position {
	var p eventstore.Position
	if _, err := fmt.Sscanf(strings.Trim(text, `"`), "C:%d/P:%d", &p.Commit, &p.Prepare); err != nil {
		return eventstore.Position{}
	}
	return p
}

// toGroup converts the JSON of a server to a Group.
func (g *group) toGroup() Group {
	c := &g.Config
	return Group{
		Stream: g.Stream, Name: g.Name, Status: g.Status, PerSecond: g.PerSecond, Processed: g.Processed,
		LastProcessed: g.eventNumber(g.LastProcessed, g.LastProcessedText, g.LastProcessedText6),
		LastKnown:     g.eventNumber(g.LastKnown, g.LastKnownText),
		ReadBuffer:    g.ReadBuffer, LiveBuffer: g.LiveBuffer,
		RetryBuffer: g.RetryBuffer, InFlight: max(g.InFlight, g.Outstanding),
		Connections: max(g.Connections, len(g.Consumers)), Consumers: g.Consumers,
		LastProcessedPosition: positionIn(cmp.Or(string(g.LastProcessedText), string(g.LastProcessedText6))),
		LastKnownPosition:     positionIn(string(g.LastKnownText)),
		Settings: GroupSettings{
			StartFrom: c.StartFrom, StartPosition: positionIn(c.StartPosition),
			ResolveLinks: c.ResolveLinks, MessageTimeout: time.Duration(c.MessageTimeout) * time.Millisecond,
			ExtraStatistics: c.ExtraStatistics, MaxRetries: c.MaxRetries, LiveBuffer: c.LiveBuffer, Buffer: c.Buffer,
			ReadBatch: c.ReadBatch, CheckpointAfter: time.Duration(c.CheckpointAfter) * time.Millisecond,
			MinCheckpoint: c.MinCheckpoint, MaxCheckpoint: c.MaxCheckpoint, MaxSubscribers: c.MaxSubscribers, Strategy: c.Strategy,
		},
	}
}

// Groups returns the groups of all streams. The list of the server does not say how many messages wait. So Groups also calls
// Group for each group whose checkpoint is not at the end of its stream.
func (a *Admin) Groups(ctx context.Context) ([]Group, error) {
	return a.groups(ctx, request{op: "list groups", path: "/subscriptions"})
}

// GroupsOf returns the groups of one stream. The result is empty when the stream has no groups.
func (a *Admin) GroupsOf(ctx context.Context, stream string) ([]Group, error) {
	if strings.Contains(stream, "/") { // real servers have no path for such a stream
		all, err := a.Groups(ctx)
		return slices.DeleteFunc(all, func(g Group) bool { return g.Stream != stream }), err
	}
	found, err := a.groups(ctx, request{op: "list groups", stream: stream, path: segments("subscriptions", stream)})
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return found, err
}

func (a *Admin) groups(ctx context.Context, r request) ([]Group, error) {
	var reply []group
	r.method, r.into = http.MethodGet, &reply
	if err := a.do(ctx, r); err != nil {
		return nil, err
	}
	found := make([]Group, len(reply))
	for i := range reply {
		g := reply[i].toGroup()
		if g.Lag() > 0 || !g.isLive() || g.Stream == eventstore.AllStreams {
			whole, err := a.Group(ctx, g.Stream, g.Name)
			if err == nil { // otherwise the group was just deleted, or it has a slash in its names
				whole.PerSecond, whole.Consumers = g.PerSecond, nil // each request begins a new measurement of the rates
				g = whole
			} else if ctx.Err() != nil {
				return nil, err
			}
		}
		found[i] = g
	}
	return found, nil
}

// Group returns one group with all fields.
func (a *Admin) Group(ctx context.Context, stream, name string) (Group, error) {
	var reply group
	err := a.do(ctx, request{
		op: "get group " + name, stream: stream, method: http.MethodGet, path: segments("subscriptions", stream, name, "info"), into: &reply,
	})
	g := reply.toGroup()
	if err == nil && !g.isLive() && stream != eventstore.AllStreams {
		const op = "read the end of the stream"
		if page, err := a.newestPage(ctx, op, stream, stream, 1, ""); err == nil { // see Lag for the errors
			next, _ := a.nextNumber(op, stream, page)
			g.LastKnown = max(g.LastKnown, next-1)
		}
	}
	return g, err
}
