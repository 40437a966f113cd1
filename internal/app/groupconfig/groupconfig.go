// Package groupconfig reads and changes the settings of persistent subscriptions (groups). A server stores them in a
// stream that by default only administrators may read. That stream is the only source for the filter of a group on
// $all, and over TCP for any setting.
package groupconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// The streams in which a server stores the settings of its groups. Each event is a full snapshot of those groups.
const (
	Stream      = "$persistentSubscriptionConfig"
	StreamOfAll = Stream + "OfAll" // only the embedded server stores groups on $all separately
)

// A server keeps two streams for each group. Their names are Prefix, "stream::group" and a suffix.
const (
	Prefix           = "$persistentsubscription-"
	CheckpointSuffix = "-checkpoint"
	ParkedSuffix     = "-parked"
	CopiedSuffix     = "-copied" // names a third stream, where a copy or import records that it created the group
	WhereSuffix      = "-where"  // names a fourth stream, where workers record their filter
)

// IsOfGroupOnAll reports whether a stream stores the checkpoints or parked messages of a group on $all. Groups on $all
// never receive the events of such streams.
func IsOfGroupOnAll(stream string) bool {
	return strings.HasPrefix(stream, Prefix+eventstore.AllStreams+"::") &&
		(strings.HasSuffix(stream, CheckpointSuffix) || strings.HasSuffix(stream, ParkedSuffix))
}

// CheckpointStream returns the name of the stream with the checkpoints of a group.
func CheckpointStream(stream, name string) string {
	return Prefix + stream + "::" + name + CheckpointSuffix
}

// The types of the events with checkpoints. Servers from 24.6 on write the second one, and read both.
const (
	CheckpointType       = "SubscriptionCheckpoint"
	SystemCheckpointType = "$SubscriptionCheckpoint"
)

// Group is a stored group.
type Group struct {
	Settings

	From   eventstore.Checkpoint // Start, End, or at an event number or a position
	Filter *Filter               // nil unless the group is on $all and has a filter
	Err    error                 // why From or Filter is not understood
	Busy   bool                  // it has had consumers since the server loaded it; set only by Current over gRPC

	Unfinished int // messages in flight or waiting for redelivery; set only by Current over gRPC

	memory memory // set only by Current over gRPC
}

// Settings holds the options of a group, under the JSON names that servers use.
type Settings struct {
	Stream          string `json:"stream"`
	Name            string `json:"group"`
	ResolveLinks    bool   `json:"resolveLinkTos"`
	Statistics      bool   `json:"extraStatistics"`
	MessageTimeout  int64  `json:"messageTimeout"` // in milliseconds
	LiveBuffer      int    `json:"liveBufferSize"`
	Buffer          int    `json:"historyBufferSize"`
	MaxRetries      int    `json:"maxRetryCount"`
	ReadBatch       int    `json:"readBatchSize"`
	CheckpointAfter int64  `json:"checkPointAfter"` // in milliseconds
	CheckpointMin   int    `json:"minCheckPointCount"`
	CheckpointMax   int    `json:"maxCheckPointCount"`
	MaxSubscribers  int    `json:"maxSubscriberCount"`
	Strategy        string `json:"namedConsumerStrategy"`
}

// Filter is the filter of a group on $all. Export files have it in this form.
type Filter struct {
	ByType   bool     `json:"byType,omitempty"`
	Regexp   string   `json:"regexp,omitempty"`
	Prefixes []string `json:"prefixes,omitempty"`
}

// Where returns the filter for a read or a group. It is zero if f is nil.
func (f *Filter) Where() eventstore.Filter {
	switch {
	case f == nil:
		return eventstore.Filter{}
	case f.Regexp != "" && f.ByType:
		return eventstore.EventTypeRegexp(f.Regexp)
	case f.Regexp != "":
		return eventstore.StreamRegexp(f.Regexp)
	case f.ByType:
		return eventstore.EventTypePrefix(f.Prefixes...)
	}
	return eventstore.StreamPrefix(f.Prefixes...)
}

// String describes the filter, such as `stream prefix "order-,invoice-"`. It returns "" if f is nil.
func (f *Filter) String() string {
	if f == nil {
		return ""
	}
	subject := "stream"
	if f.ByType {
		subject = "type"
	}
	if f.Regexp != "" {
		// Copying a filter to another server expands regexp classes such as [:alpha:]. Expand them here too, so that a
		// faithful copy does not appear to differ from its original.
		return fmt.Sprintf("%s pattern %q", subject, dotnet.ExpandPOSIXClasses(f.Regexp))
	}
	return fmt.Sprintf("%s prefix %q", subject, strings.Join(f.Prefixes, ","))
}

// FilterRisk says what a group with a filter can lose, and what to do about it.
const FilterRisk = "the server moves the checkpoint of a filtered group past undelivered events, and loses them on " +
	"a restart, an election or an update; create the group without a filter, and set persistent.Config.Where in its workers"

// entry is the JSON form in which a server stores the settings of one consumer group.
type entry struct {
	Settings

	RoundRobin    bool                                  `json:"preferRoundRobin"` // predates named strategies
	StartFrom     int64                                 `json:"startFrom"`
	StartPosition string                                `json:"startPosition"` // written by servers from 21.10 on
	Filter        *struct{ Context, Type, Data string } `json:"filter"`
	// Log is where our embedded server saves the start position and filter of a group that consumes $all.
	Log *struct {
		Start  eventstore.Position `json:"start"`
		Filter *Filter             `json:"filter"`
	} `json:"log"`
}

// group converts the stored JSON to a Group. It reports an unrecognized start position or filter in Group.Err.
func (e *entry) group() Group {
	g := Group{Settings: e.Settings}
	if g.Strategy == "" {
		g.Strategy = "DispatchToSingle"
		if e.RoundRobin {
			g.Strategy = "RoundRobin"
		}
	}

	start := cmp.Or(e.StartPosition, strconv.FormatInt(e.StartFrom, 10))
	if e.Log != nil {
		start = e.Log.Start.String()
		g.Filter = e.Log.Filter
	}
	g.From, g.Err = ParseStart(start)

	if f := e.Filter; f != nil {
		g.Filter = &Filter{ByType: strings.EqualFold(f.Context, "eventtype")}
		isKnownContext := g.Filter.ByType || strings.EqualFold(f.Context, "streamid")
		switch kind := strings.ToLower(f.Type); {
		case !isKnownContext || (kind != "regex" && kind != "prefix"):
			g.Err = fmt.Errorf("its filter has unknown type %q or context %q", f.Type, f.Context)
		case kind == "regex":
			g.Filter.Regexp = f.Data
		default:
			g.Filter.Prefixes = strings.Split(f.Data, ",")
		}
	}
	return g
}

// ParseStart parses the start of a group as servers write it: an event number or a position, with -1 for the end.
func ParseStart(text string) (from eventstore.Checkpoint, err error) {
	switch {
	case strings.Contains(text, "-"):
		return eventstore.End, nil
	case text == "0" || text == eventstore.Position{}.String():
		return eventstore.Start, nil
	}

	if from.UnmarshalText([]byte("at "+text)) != nil {
		return from, fmt.Errorf("its start %.50q is neither an event number nor a position", text)
	}
	return from, nil
}

// StoredStart returns the From that a group has once it was created or updated with from.
func StoredStart(from eventstore.Checkpoint) eventstore.Checkpoint {
	number, isNumber := from.Number()
	if isNumber && from.Exclusive() {
		from = eventstore.At(number + 1)
	}
	if from == eventstore.At(0) || from == eventstore.AtPosition(eventstore.Position{}) {
		return eventstore.Start
	}
	return from
}

// Decode returns the groups in an event of Stream or StreamOfAll.
func Decode(e *eventstore.Event) ([]Group, error) {
	var config struct{ Entries []entry }
	if err := json.Unmarshal(e.Data, &config); err != nil {
		return nil, fmt.Errorf("decode the groups in event %d of %s: %w", e.Number, e.Stream, err)
	}

	groups := make([]Group, len(config.Entries))
	for i := range config.Entries {
		groups[i] = config.Entries[i].group()
	}
	return groups, nil
}

// Read returns all groups of a server.
func Read(ctx context.Context, c *eventstore.Client, opts ...eventstore.CallOption) ([]Group, error) {
	groups, err := read(ctx, c, Stream, opts)
	if err != nil {
		return nil, err
	}
	onAll, err := read(ctx, c, StreamOfAll, opts)
	return append(groups, onAll...), err
}

// Find returns one group, or nil if the server has not stored it.
func Find(ctx context.Context, c *eventstore.Client, stream, name string, opts ...eventstore.CallOption) (*Group, error) {
	configStreams := []string{Stream}
	if stream == eventstore.AllStreams {
		configStreams = append(configStreams, StreamOfAll)
	}

	for _, configStream := range configStreams {
		groups, err := read(ctx, c, configStream, opts)
		if err != nil {
			return nil, err
		}
		for i := range groups {
			if groups[i].Stream == stream && groups[i].Name == name {
				return &groups[i], nil
			}
		}
	}
	return nil, nil
}

// read returns the current settings of the consumer groups in a configuration stream, or nil if the stream is empty.
func read(ctx context.Context, c *eventstore.Client, stream string, opts []eventstore.CallOption) ([]Group, error) {
	e, err := LastEvent(ctx, c, stream, opts...)
	if e == nil {
		return nil, err
	}
	return Decode(e)
}

// LastEvent returns the last event of a stream that concerns groups, or nil if it has none.
func LastEvent(ctx context.Context, c *eventstore.Client, stream string, opts ...eventstore.CallOption) (*eventstore.Event, error) {
	e, err := c.ReadEvent(ctx, stream, eventstore.End, ReadOptions(opts)...)
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return nil, nil
	}
	return e.Event, err
}

// ReadOptions returns the options for a read that concerns a group: the caller's, without resolving links, and from the
// leader, which runs the groups.
func ReadOptions(opts []eventstore.CallOption) []eventstore.ReadOption {
	return []eventstore.ReadOption{eventstore.RawLinks(), eventstore.Options(opts...), eventstore.RequireLeader(true)}
}
