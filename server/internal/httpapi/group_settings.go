package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
)

// groupSettings is the JSON form of a persistent subscription group's settings.
type groupSettings struct {
	ResolveLinks     bool   `json:"resolveLinktos"`
	StartFrom        int64  `json:"startFrom"`
	StartPosition    any    `json:"startPosition,omitempty"` // StartFrom as a string, from 21.6 on
	MessageTimeout   int32  `json:"messageTimeoutMilliseconds"`
	ExtraStatistics  bool   `json:"extraStatistics"`
	MaxRetries       int32  `json:"maxRetryCount"`
	LiveBuffer       int32  `json:"liveBufferSize"`
	Buffer           int32  `json:"bufferSize"`
	ReadBatch        int32  `json:"readBatchSize"`
	PreferRoundRobin bool   `json:"preferRoundRobin"`
	CheckpointAfter  int32  `json:"checkPointAfterMilliseconds"`
	MinCheckpoint    int32  `json:"minCheckPointCount"`
	MaxCheckpoint    int32  `json:"maxCheckPointCount"`
	MaxSubscribers   int32  `json:"maxSubscriberCount"`
	Strategy         string `json:"namedConsumerStrategy"`
}

// defaultGroupSettings supplies the settings that an HTTP request leaves out. TCP clients use different defaults.
var defaultGroupSettings = groupSettings{
	MessageTimeout:  10_000,
	MaxRetries:      10,
	LiveBuffer:      500,
	Buffer:          500,
	ReadBatch:       20,
	CheckpointAfter: 1000,
	MinCheckpoint:   10,
	MaxCheckpoint:   500,
	MaxSubscribers:  10,
	Strategy:        groups.RoundRobin,
}

// toSettings converts the settings from their JSON form to the type that the group service uses.
func (s *groupSettings) toSettings(stream, group string) *groups.Settings {
	return &groups.Settings{
		Stream:          stream,
		Group:           group,
		ResolveLinks:    s.ResolveLinks,
		Statistics:      s.ExtraStatistics,
		MessageTimeout:  s.MessageTimeout,
		StartFrom:       s.StartFrom,
		LiveBuffer:      s.LiveBuffer,
		Buffer:          s.Buffer,
		MaxRetries:      s.MaxRetries,
		ReadBatch:       s.ReadBatch,
		CheckpointAfter: s.CheckpointAfter,
		CheckpointMin:   s.MinCheckpoint,
		CheckpointMax:   s.MaxCheckpoint,
		MaxConsumers:    s.MaxSubscribers,
		Strategy:        s.Strategy,
	}
}

func (c *call) fromSettings(s *groups.Settings) groupSettings {
	var position any
	if c.since(core.Generation2110) || s.Log != nil {
		position = s.StartText()
	}

	return groupSettings{
		ResolveLinks:     s.ResolveLinks,
		StartFrom:        s.StartFrom,
		StartPosition:    position,
		MessageTimeout:   s.MessageTimeout,
		ExtraStatistics:  s.Statistics,
		MaxRetries:       s.MaxRetries,
		LiveBuffer:       s.LiveBuffer,
		Buffer:           s.Buffer,
		ReadBatch:        s.ReadBatch,
		PreferRoundRobin: s.Strategy == groups.RoundRobin,
		CheckpointAfter:  s.CheckpointAfter,
		MinCheckpoint:    s.CheckpointMin,
		MaxCheckpoint:    s.CheckpointMax,
		MaxSubscribers:   s.MaxConsumers,
		Strategy:         s.Strategy,
	}
}

// groupSettings reads and validates a persistent subscription's settings from the request body. Missing fields get
// their defaults. A body that is not valid JSON is treated like an empty object.
func (c *call) groupSettings() (*groupSettings, *response) {
	b, rejection := c.readBody(maxSmallBody)
	if rejection != nil {
		return nil, rejection
	}
	if c.since(core.Generation20) {
		return c.newerGroupSettings(b)
	}

	var given struct {
		groupSettings
		NamedConsumerStrategy *string `json:"namedConsumerStrategy"`
	}
	if json.Unmarshal(b, &given) != nil {
		given.groupSettings = groupSettings{}
		given.NamedConsumerStrategy = nil
	}

	// Before 20.6, a zero also selects the default value.
	s := given.groupSettings
	s.MessageTimeout = cmp.Or(s.MessageTimeout, defaultGroupSettings.MessageTimeout)
	s.MaxRetries = cmp.Or(s.MaxRetries, defaultGroupSettings.MaxRetries)
	s.LiveBuffer = cmp.Or(s.LiveBuffer, defaultGroupSettings.LiveBuffer)
	s.Buffer = cmp.Or(s.Buffer, defaultGroupSettings.Buffer)
	s.ReadBatch = cmp.Or(s.ReadBatch, defaultGroupSettings.ReadBatch)
	s.CheckpointAfter = cmp.Or(s.CheckpointAfter, defaultGroupSettings.CheckpointAfter)
	s.MinCheckpoint = cmp.Or(s.MinCheckpoint, defaultGroupSettings.MinCheckpoint)
	s.MaxCheckpoint = cmp.Or(s.MaxCheckpoint, defaultGroupSettings.MaxCheckpoint)
	s.MaxSubscribers = cmp.Or(s.MaxSubscribers, defaultGroupSettings.MaxSubscribers)

	s.Strategy = defaultGroupSettings.Strategy
	if name := given.NamedConsumerStrategy; name != nil {
		s.Strategy = groups.StrategyName(*name, s.PreferRoundRobin)
	}

	return c.validateSettings(&s)
}

// newerGroupSettings parses a group's settings by the rules of 20.6 and later. A missing field gets its default, but an
// explicit zero is kept.
func (c *call) newerGroupSettings(body []byte) (*groupSettings, *response) {
	s := defaultGroupSettings
	given := struct {
		*groupSettings
		StartPosition *string `json:"startPosition"`
	}{&s, nil}
	if json.Unmarshal(body, &given) != nil {
		s = defaultGroupSettings
		given.StartPosition = nil
	}

	s.Strategy = groups.StrategyName(s.Strategy, s.PreferRoundRobin)

	if given.StartPosition != nil && c.since(core.Generation2110) {
		var ok bool
		if s.StartFrom, ok = parseNumber(*given.StartPosition); !ok {
			// EventStoreDB answers 200 to a body that it cannot use, so we do too.
			return nil, &response{status: http.StatusOK}
		}
	}

	return c.validateSettings(&s)
}

// validateSettings returns s if the settings are valid, and a 400 response if they are not.
func (c *call) validateSettings(s *groupSettings) (*groupSettings, *response) {
	if reason := s.problem(); reason != "" {
		return nil, new(badRequest("%s", reason))
	}
	return s, nil
}

// problem returns a message that explains why the settings are invalid, or "" if they are valid.
func (s *groupSettings) problem() string {
	switch {
	case s.Buffer <= 0:
		return fmt.Sprintf("Buffer Size (%d) must be positive", s.Buffer)
	case s.LiveBuffer <= 0:
		return fmt.Sprintf("Live Buffer Size (%d) must be positive", s.LiveBuffer)
	case s.ReadBatch <= 0:
		return fmt.Sprintf("Read Batch Size (%d) must be positive", s.ReadBatch)
	case s.Buffer <= s.ReadBatch:
		return fmt.Sprintf("BufferSize (%d) must be larger than ReadBatchSize (%d)", s.Buffer, s.ReadBatch)
	}
	return ""
}
