package persistent

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/messages"
)

// Strategy decides which client of a group receives an event.
type Strategy string

// The strategies that servers know.
const (
	// StrategyRoundRobin sends events to all clients in turn, and leaves out a client whose window is full.
	StrategyRoundRobin Strategy = "RoundRobin"
	// StrategyDispatchToSingle sends all events to one client until its window is full, and from then on to the next
	// one.
	StrategyDispatchToSingle Strategy = "DispatchToSingle"
	// StrategyPinned sends all events of the same source stream to the same client, until a client joins or leaves.
	// For a link, the stream of its target counts. So use it with a stream such as $ce-order.
	StrategyPinned Strategy = "Pinned"
	// StrategyPinnedByCorrelation sends all events with the same $correlationId to the same client. It needs a server
	// from 20.6 on.
	StrategyPinnedByCorrelation Strategy = "PinnedByCorrelation"
)

// Older names of the same constants.
const (
	// RoundRobin is StrategyRoundRobin.
	//
	// Deprecated: use StrategyRoundRobin.
	RoundRobin = StrategyRoundRobin
	// DispatchToSingle is StrategyDispatchToSingle.
	//
	// Deprecated: use StrategyDispatchToSingle.
	DispatchToSingle = StrategyDispatchToSingle
	// Pinned is StrategyPinned.
	//
	// Deprecated: use StrategyPinned.
	Pinned = StrategyPinned
	// PinnedByCorrelation is StrategyPinnedByCorrelation.
	//
	// Deprecated: use StrategyPinnedByCorrelation.
	PinnedByCorrelation = StrategyPinnedByCorrelation
)

// Never switches off a time of Settings, and Config.RetryDelay.
const Never time.Duration = -1

// longestTimeout is the longest MessageTimeout that servers have. It is 24 days.
const longestTimeout = math.MaxInt32 * time.Millisecond

// Settings are the settings of a group, as Create and Update take them. Begin with DefaultSettings: with most zero
// values the group would deliver nothing, so that they are refused.
//
// Package admin reads the settings of an existing group, as admin.GroupSettings. Its method ForCreate returns them as
// Settings.
type Settings struct {
	// From is the first event that the group delivers: Start, End (only new events), or At or After an event number.
	// Default: Start.
	//
	// Create replaces End with the present end of the stream, and Update keeps that. A server would move a group that is
	// stored with End to the new end at each restart, until its first checkpoint. If the user may not read the end, Create
	// and Update log a warning.
	//
	// For eventstore.AllStreams it is AtPosition instead of an event number. Servers cannot begin after a position, so
	// with AfterPosition the group delivers the event at the position too. Use the position of an event: a server accepts
	// other numbers, such as a position plus one, but then drops each consumer.
	From eventstore.Checkpoint
	// RawLinks delivers links as they are. Default: a link is delivered with the event that it points to.
	RawLinks bool
	// MessageTimeout is how long the server waits for the acknowledgement of a message before it delivers the message
	// again. Servers check it once a second. The time begins when the server sends the message, not when Recv returns
	// it, so that it must be long enough to process a whole window. Default: 30 s.
	//
	// Never is sent as the longest timeout that servers have, 24 days. Other clients may create a group with 0. Only
	// servers from 4.1 to 5.x take 0 as no limit. Other servers deliver each message again after a second, and park it
	// while its handler still works. Update repairs such a group.
	MessageTimeout time.Duration
	// MaxRetries is how often a message is delivered again before it is parked. With 0 the first failure parks it.
	// Default: 10.
	//
	// Use at least 1. Servers from 20.10.2 on count a lost connection as a failure of each message that was in flight
	// on it, even when no handler has seen the message. With 0, a worker that crashes parks messages. These servers
	// also stop at the first message that they park for this reason: they deliver the others of the connection again
	// only after MessageTimeout. Close parks no message, but it uses up a retry of each one in flight.
	MaxRetries int
	// Buffer is how many events the server holds for the group, with those in flight. It must be larger than the
	// windows of all clients and ReadBatch together, or the windows are never full. Default: 500.
	Buffer int
	// ReadBatch is how many events the server reads at a time. It must be less than Buffer. Servers read no more than
	// 100. Default: 20.
	ReadBatch int
	// LiveBuffer is how many new events the server holds while it still reads older ones. Default: 500.
	LiveBuffer int
	// CheckpointAfter, CheckpointMin and CheckpointMax say when the server stores the checkpoint of the group: after
	// CheckpointAfter if at least CheckpointMin events were processed since the last time, and at once after
	// CheckpointMax events. A server that is started again continues after the stored checkpoint, and delivers later
	// events again. With CheckpointAfter Never only CheckpointMax counts. Default: 2 s, 10 and 1000.
	CheckpointAfter              time.Duration
	CheckpointMin, CheckpointMax int
	// MaxSubscribers is how many clients may join the group. 0 is no limit, the default.
	MaxSubscribers int
	// Strategy decides which client receives an event. Default: StrategyRoundRobin.
	Strategy Strategy
	// ExtraStatistics makes the server measure how long messages take.
	ExtraStatistics bool
	// Where makes the server filter a group on eventstore.AllStreams. Use Config.Where instead, because such a group loses
	// events: the server moves its checkpoint past events that it has not delivered yet, and skips them after a restart, an
	// election or an Update. Creating or joining such a group logs a warning.
	//
	// Only Create takes a filter, and it implies RawLinks. Servers have no groups on an index, so an index and
	// eventstore.Category are refused.
	Where eventstore.Filter
}

// DefaultSettings returns the default of each setting.
func DefaultSettings() Settings {
	return Settings{
		MessageTimeout: 30 * time.Second, MaxRetries: 10,
		Buffer: 500, ReadBatch: 20, LiveBuffer: 500,
		CheckpointAfter: 2 * time.Second, CheckpointMin: 10, CheckpointMax: 1000,
		Strategy: StrategyRoundRobin,
	}
}

// check refuses settings with which a group would not work. Most servers accept them, reply Success, and then deliver
// nothing.
func (s *Settings) check(stream string) error {
	var all []error
	refuse := func(when bool, format string, args ...any) {
		if when {
			all = append(all, argument(format, args...))
		}
	}
	onAll := stream == eventstore.AllStreams
	position, isPosition := s.From.Position()
	number, isNumber := s.From.Number()
	refuse(isPosition && !onAll, "From must be an event number, got the position %q", s.From)
	refuse(isNumber && onAll, "From must be a position in %s, got the event number %q", stream, s.From)
	refuse(position.Commit < 0 || position.Prepare < 0, "From must not be negative, got %q", s.From)
	refuse(!onAll && !s.Where.IsZero(), "Where needs a group on %s: set Config.Where of the workers instead", eventstore.AllStreams)
	if _, err := s.Where.Message(); err != nil && !s.Where.IsZero() {
		all = append(all, err)
	}
	category := filters.CategoryOf(&s.Where)
	refuse(onAll && category != "",
		"Where must not be a Category, because a server cannot apply that to a group: set Category(%q) as Config.Where of the workers", category)
	followed := cmp.Or(filters.IndexOf(stream, &s.Where).Name, stream)
	refuse(index.IsName(followed), "a group cannot follow the index %q, because the server would deliver nothing: "+
		"create it on %s, and pick its events with Config.Where", followed, eventstore.AllStreams)
	refuse(isNumber && number < 0, "From must not be negative, got %q: servers take it as End", s.From)
	refuse(isNumber && s.From.Exclusive() && number == math.MaxInt64, "From must be less than the largest event number, got %q", s.From)
	for _, d := range []struct {
		name string
		d    time.Duration
	}{{"MessageTimeout", s.MessageTimeout}, {"CheckpointAfter", s.CheckpointAfter}} {
		refuse(d.d != Never && d.d < time.Millisecond, "%s must be at least 1 ms, or Never, got %v", d.name, d.d)
		refuse(d.d/time.Millisecond > math.MaxInt32, "%s must be at most 24 days, or Never, got %v", d.name, d.d)
	}
	for _, n := range []struct {
		name string
		n    int
		min  int
		why  string
	}{
		{"MaxRetries", s.MaxRetries, 0, "0 parks a message at its first failure, which can be a lost connection"},
		{"Buffer", s.Buffer, 1, "with less the server delivers nothing"},
		{"ReadBatch", s.ReadBatch, 1, "with less the server reads nothing"},
		{"LiveBuffer", s.LiveBuffer, 1, "with less this group and those that are created after it deliver nothing"},
		{"CheckpointMin", s.CheckpointMin, 1, "with less the server stores the same checkpoint again and again"},
		{"CheckpointMax", s.CheckpointMax, 1, "with less the server stores a checkpoint for every message"},
		{"MaxSubscribers", s.MaxSubscribers, 0, "0 is no limit"},
	} {
		refuse(n.n < n.min, "%s must be at least %d, got %d: %s", n.name, n.min, n.n, n.why)
		refuse(n.n > math.MaxInt32, "%s must be at most %d, got %d", n.name, math.MaxInt32, n.n)
	}
	refuse(s.Buffer > 0 && s.ReadBatch >= s.Buffer,
		"ReadBatch must be less than the Buffer of %d, got %d: the server reads only when the buffer has room for more than a batch",
		s.Buffer, s.ReadBatch)
	switch s.Strategy {
	case StrategyRoundRobin, StrategyDispatchToSingle, StrategyPinned, StrategyPinnedByCorrelation:
	default:
		refuse(true, "Strategy must be RoundRobin, DispatchToSingle, Pinned or PinnedByCorrelation, got %q", s.Strategy)
	}
	if len(all) > 0 {
		all = append(all, errors.New("DefaultSettings returns a valid value for each setting"))
	}
	return errors.Join(all...)
}

// request returns the request of Create or Update.
func (s *Settings) request(c messages.Command, stream, group string) messages.Request {
	timeout, checkpointAfter := s.MessageTimeout, s.CheckpointAfter
	if timeout == Never {
		timeout = longestTimeout // for many servers, a timeout of 0 has passed at once
	}
	if checkpointAfter == Never {
		checkpointAfter = 0
	}
	return groupconfig.Change(c, &groupconfig.Settings{
		Stream: stream, Name: group, ResolveLinks: !s.RawLinks, Statistics: s.ExtraStatistics, MessageTimeout: timeout.Milliseconds(),
		LiveBuffer: s.LiveBuffer, Buffer: s.Buffer, MaxRetries: s.MaxRetries, ReadBatch: s.ReadBatch,
		CheckpointAfter: checkpointAfter.Milliseconds(), CheckpointMin: s.CheckpointMin, CheckpointMax: s.CheckpointMax,
		MaxSubscribers: s.MaxSubscribers, Strategy: string(s.Strategy),
	}, s.From, s.Where)
}
