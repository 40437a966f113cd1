package groupservice

import (
	"cmp"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// These constants describe how group settings are stored. The settings of groups on $all are kept in their own stream,
// where older releases do not look. Otherwise, a downgraded server would misread those settings or overwrite them.
const (
	groupsStream    = "$persistentSubscriptionConfig"
	logGroupsStream = "$persistentSubscriptionConfigOfAll"
	groupsMetadata  = `{"$maxCount":2}`
	typeGroups      = "PersistentConfig1"
	typeGroups2310  = "$PersistentConfig" // from 23.10 on
	groupsVersion   = "2"
)

// storedConfig is the JSON body of a configuration event. Each event is a full snapshot of the groups' settings.
type storedConfig struct {
	Version   string            `json:"version"`
	Updated   string            `json:"updated"`
	UpdatedBy string            `json:"updatedBy,omitempty"`
	Entries   []groups.Settings `json:"entries"`
}

// storeConfig saves the current group settings to the log, and calls done with the result. Each call saves one kind of
// group: those that subscribe to $all if onLog is true, and all the others if it is false.
//
// The caller has already changed the groups in memory, and a failed write does not undo that. The change then stays in
// effect, and the next successful call for the same kind of group saves it. If the groups are loaded before that, after
// a restart or an election, the change may be lost.
func (s *Service) storeConfig(u *access.User, onLog bool, done Done) {
	stream := groupsStream
	if onLog {
		stream = logGroupsStream
	}

	config := storedConfig{Version: groupsVersion, Updated: jsonTime(s.node.Now()), Entries: []groups.Settings{}}
	if u != nil {
		config.UpdatedBy = u.Login
	}
	for _, g := range s.entries {
		entry := *g.Settings()
		if (entry.Log != nil) != onLog {
			continue
		}
		if !onLog && s.node.Dialect.Generation >= core.Generation2110 {
			entry.StartPosition = strconv.FormatInt(entry.StartFrom, 10)
			entry.StartFrom = 0
		}
		config.Entries = append(config.Entries, entry)
	}

	eventType := typeGroups
	if s.node.Dialect.Generation >= core.Generation2310 {
		eventType = typeGroups2310
	}

	// Limit the stream's length when it is first created. EventStoreDB 3.9.4 and earlier set no limit, so we set none
	// when emulating them. The limit is written only once, so the stream has none if that write fails.
	bounded := s.node.Dialect.Generation > core.Generation394
	if bounded && !s.configStored[stream] && !s.exists(stream) {
		metadata := core.JSONEvent(core.TypeMetadata, []byte(groupsMetadata))
		s.node.WriteAsync(store.MetastreamPrefix+stream, core.ExpectAny, metadata, func(*messages.AppendCompleted) {})
	}

	s.configStored[stream] = true
	event := core.JSONEvent(eventType, dotnet.EncodeIndented(&config))
	s.node.WriteAsync(stream, core.ExpectAny, event, func(a *messages.AppendCompleted) {
		if a.Result != messages.Success {
			done(Failed, textNotStored+a.Message)
			return
		}
		done(Success, "")
	})
}

// exists reports whether a stream has events.
func (s *Service) exists(stream string) bool {
	info, err := s.node.View().Info(stream)
	return s.succeeded(err) && info.Exists()
}

// jsonTime formats a time the way EventStoreDB does in JSON.
func jsonTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.9999999+00:00") }

// Load starts the groups that are stored in the log. Create fails until Load has been called.
//
// If it returns an error, the service runs with the groups that could be started. The others are still in the log, but
// the next change to a group of the same kind stores a configuration without them.
func (s *Service) Load() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.running.Store(true) // even if loading fails, so that an operator can recreate the groups
	return errors.Join(s.load(groupsStream), s.load(logGroupsStream))
}

// usable reports whether stored settings are valid enough to start a group from them.
func usable(settings *groups.Settings) bool {
	if (settings.Log != nil) != (settings.Stream == access.AllStreams) {
		return false
	}
	if settings.Log != nil {
		if _, err := CompileFilter(settings.Log.Filter); err != nil || settings.ReadBatch < 0 {
			return false
		}
	}
	return groups.KnownStrategy(settings.Strategy) && settings.Check() == ""
}

// load starts the groups listed in the latest event of a configuration stream. It skips groups that are invalid or
// already running. If a group cannot be started, it still starts the others, and returns the first error.
func (s *Service) load(stream string) error {
	_, event, err := s.node.View().Event(stream, -1)
	if err != nil || event == nil {
		return err
	}

	s.configStored[stream] = true
	var config storedConfig
	if err := json.Unmarshal(core.EventData(event.Encoded), &config); err != nil {
		return err
	}

	var firstErr error
	for i := range config.Entries {
		settings := &config.Entries[i]
		if from, err := strconv.ParseInt(settings.StartPosition, 10, 64); err == nil {
			settings.StartFrom = from
		}
		settings.StartPosition = ""
		settings.Strategy = groups.StrategyName(settings.Strategy, settings.RoundRobin)

		if !usable(settings) || s.byKey[Key(settings.Stream, settings.Group)] != nil {
			continue
		}
		g, err := s.add(settings)
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		s.readForGroup(g)
	}
	return firstErr
}
