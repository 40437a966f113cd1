package groupservice

import (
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

// The streams that store the groups, and what is in them. Groups on $all have their own stream. So an earlier release
// neither takes them for groups on a stream nor loses them when it stores its own groups.
const (
	groupsStream    = "$persistentSubscriptionConfig"
	logGroupsStream = "$persistentSubscriptionConfigOfAll"
	groupsMetadata  = `{"$maxCount":2}`
	typeGroups      = "PersistentConfig1"
	typeGroups2310  = "$PersistentConfig" // from 23.10 on
	groupsVersion   = "2"
)

// storedConfig is the data of the event with all groups.
type storedConfig struct {
	Version   string            `json:"version"`
	Updated   string            `json:"updated"`
	UpdatedBy string            `json:"updatedBy,omitempty"`
	Entries   []groups.Settings `json:"entries"`
}

// storeConfig writes the event with all groups on streams, or with all those on $all.
func (s *Service) storeConfig(u *access.User, onLog bool, done Done) {
	stream := groupsStream
	if onLog {
		stream = logGroupsStream
	}
	kept := storedConfig{Version: groupsVersion, Updated: jsonTime(s.node.Now()), Entries: []groups.Settings{}}
	if u != nil {
		kept.UpdatedBy = u.Login
	}
	for _, g := range s.entries {
		entry := *g.Settings()
		if (entry.Log != nil) != onLog {
			continue
		}
		if !onLog && s.node.Dialect.Generation >= core.Generation2110 {
			entry.StartPosition, entry.StartFrom = strconv.FormatInt(entry.StartFrom, 10), 0
		}
		kept.Entries = append(kept.Entries, entry)
	}
	eventType := typeGroups
	if s.node.Dialect.Generation >= core.Generation2310 {
		eventType = typeGroups2310
	}
	bounded := s.node.Dialect.Generation > core.Generation394 // older versions keep all of these events
	if bounded && !s.configStored[stream] && !s.exists(stream) {
		metadata := core.JSONEvent(core.TypeMetadata, []byte(groupsMetadata))
		s.node.WriteAsync(store.MetastreamPrefix+stream, core.ExpectAny, metadata, func(*messages.AppendCompleted) {})
	}
	s.configStored[stream] = true
	s.node.WriteAsync(stream, core.ExpectAny, core.JSONEvent(eventType, dotnet.EncodeIndented(&kept)), func(a *messages.AppendCompleted) {
		if a.Result != messages.Success {
			done(Failed, textNotKept+a.Message)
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

// jsonTime formats a time like a real server.
func jsonTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.9999999+00:00") }

// Load creates the groups that are stored in the log. No group can be created before.
func (s *Service) Load() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.running.Store(true) // also after an error, so that an operator can create the groups again
	return errors.Join(s.load(groupsStream), s.load(logGroupsStream))
}

// usable reports whether a group with these stored settings can run.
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

// load creates the groups that the last event of a stream has.
func (s *Service) load(stream string) error {
	_, event, err := s.node.View().Event(stream, -1)
	if err != nil || event == nil {
		return err
	}
	s.configStored[stream] = true
	var kept storedConfig
	if err := json.Unmarshal(core.EventData(event.Encoded), &kept); err != nil {
		return err
	}
	for i := range kept.Entries {
		settings := &kept.Entries[i]
		if from, err := strconv.ParseInt(settings.StartPosition, 10, 64); err == nil {
			settings.StartFrom = from
		}
		settings.StartPosition = ""
		if settings.Strategy == "" { // written by an older version
			settings.Strategy = groups.DispatchToSingle
			if settings.RoundRobin {
				settings.Strategy = groups.RoundRobin
			}
		}
		if !usable(settings) || s.byKey[Key(settings.Stream, settings.Group)] != nil {
			continue
		}
		g, err := s.add(settings)
		if err != nil {
			return err
		}
		s.readForGroup(g)
	}
	return nil
}
