package groupservice

import (
	"cmp"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Result is the outcome of a request to manage a group. Its value is the name that the HTTP API uses.
type Result string

// The results of a request about a group.
const (
	Success       Result = "Success"
	AlreadyExists Result = "AlreadyExists"
	DoesNotExist  Result = "DoesNotExist"
	Failed        Result = "Fail"
	AccessDenied  Result = "AccessDenied"
)

// Wire returns the number of the result in the TCP protocol.
func (r Result) Wire() byte {
	switch r {
	case AlreadyExists, DoesNotExist:
		return 1
	case Failed:
		return 2
	case AccessDenied:
		return 3
	default:
		return 0
	}
}

// Done receives the result of a change to a group. It is called exactly once: immediately if the request is rejected,
// and otherwise by the writer when the write completes. It must not block.
//
// If the write fails, the result is Failed, but the change stays in effect in memory as long as this node leads.
// Repeating a create then yields AlreadyExists, and repeating a delete yields DoesNotExist. Neither saves the change.
type Done func(result Result, reason string)

// These are the messages that clients receive when a request fails.
const (
	textCreateDenied = "You do not have permissions to create streams" // also used when a delete is denied
	textUpdateDenied = "You do not have permissions to update the subscription"
	textReplayDenied = "You do not have permissions to replay messages"
	textDenied       = "Access Denied"
	textBadStream    = "Bad stream name."
	textOnlyGRPC     = "Persistent subscriptions to $all are only supported over gRPC through gRPC clients"
	textBadStart     = "Invalid Start From position: event number must be greater than or equal to -1."
	textBadBatch     = "Specified argument was out of the range of valid values. (Parameter 'ReadBatchSize may not be greater than or equal to BufferSize')"
	textTooMany      = "There are too many groups."
	textNotRunning   = "This node does not run persistent subscriptions. Send the request to the leader."
	textNotStored    = "The groups could not be stored: "
)

func noSuchGroup(name string) string { return "Group '" + name + "' does not exist." }

// MayManage reports whether a user may create, update, delete and replay groups.
func (s *Service) MayManage(u *access.User) bool {
	if s.node.Dialect.Generation >= core.Generation50 {
		return u.IsOperator()
	}
	return s.node.Access.Allowed(u, access.SettingsStream, access.Write)
}

// deny rejects a request because the user lacks permission. Older EventStoreDB versions send the request-specific text,
// and newer versions a generic message, so we do the same.
func (s *Service) deny(done Done, text string) {
	if s.node.Dialect.Generation >= core.Generation20 {
		text = textDenied
	}
	done(AccessDenied, text)
}

// checkStream returns an error message for the client if the stream cannot have groups, and "" otherwise. Groups on
// $all can be managed only over gRPC, and onLog is true for those requests.
func (s *Service) checkStream(stream string, onLog bool) string {
	switch {
	case onLog:
		return ""
	case stream == access.AllStreams && s.node.Dialect.Generation >= core.Generation2310:
		return textOnlyGRPC
	case stream == "" || stream == access.AllStreams:
		return textBadStream
	default:
		return ""
	}
}

// checkSettings validates the settings in a create or update request. It returns an error message for the client, or
// "" if they are valid. Groups that are loaded from the log are checked less strictly.
func (s *Service) checkSettings(settings *groups.Settings) string {
	g := s.node.Dialect.Generation
	if settings.GRPC {
		g = core.Generation2310
	}

	switch {
	case g >= core.Generation2110 && settings.StartFrom < -1:
		return textBadStart
	case g >= core.Generation20 && settings.ReadBatch >= settings.Buffer:
		// Reject a read batch that is not smaller than the buffer. EventStoreDB 20.10 would never reply at all.
		return textBadBatch
	case settings.Log != nil:
		return cmp.Or(s.checkLogSettings(settings), settings.Check())
	default:
		return settings.Check()
	}
}

// Create creates a group.
func (s *Service) Create(u *access.User, settings *groups.Settings, done Done) {
	if !s.MayManage(u) {
		s.deny(done, textCreateDenied)
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	badStream := s.checkStream(settings.Stream, settings.Log != nil)
	switch badSettings := s.checkSettings(settings); {
	case badStream != "":
		done(Failed, badStream)
	case !s.Running(): // the existing groups are not loaded yet, so saving the list of groups would erase them
		done(Failed, textNotRunning)
	case s.byKey[Key(settings.Stream, settings.Group)] != nil:
		done(AlreadyExists, "Group '"+settings.Group+"' already exists.")
	case !groups.KnownStrategy(settings.Strategy):
		done(Failed, "Consumer strategy "+settings.Strategy+" does not exist.")
	case badSettings != "":
		done(Failed, badSettings)
	case len(s.entries) >= maxGroups:
		done(Failed, textTooMany)
	default:
		s.replace(u, nil, settings, done)
	}
}

// Update restarts a group with new settings, from its last checkpoint. As on EventStoreDB, replayed messages that are
// still unfinished are lost. A group on $all keeps its filter.
func (s *Service) Update(u *access.User, settings *groups.Settings, done Done) {
	if !s.MayManage(u) {
		s.deny(done, textUpdateDenied)
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.find(settings.Stream, settings.Group)
	badStream := s.checkStream(settings.Stream, settings.Log != nil)
	switch badSettings := s.checkSettings(settings); {
	case badStream != "" && s.node.Dialect.Generation >= core.Generation2110:
		done(Failed, badStream)
	case g == nil || badStream != "":
		done(DoesNotExist, noSuchGroup(settings.Group))
	case !groups.KnownStrategy(settings.Strategy):
		done(Failed, "Consumer strategy "+settings.Strategy+" does not exist.")
	case badSettings != "":
		done(Failed, badSettings)
	default:
		s.replace(u, g, settings, done)
	}
}

// replace starts a group with the given settings and saves the configuration. For an update, old is the group to
// stop, which keeps running if the new group cannot start. For a create, old is nil.
func (s *Service) replace(u *access.User, old *group, settings *groups.Settings, done Done) {
	if l := settings.Log; l != nil {
		if l.FromEnd {
			l.Start = store.Position{Commit: s.node.View().At + 1}
		} else if ok, err := s.node.View().CanReadFrom(l.Start.Commit); s.succeeded(err) {
			l.BadStart = !ok
		}
		l.Lossy = true
		if old != nil {
			l.Filter = old.Settings().Log.Filter
			l.Lossy = old.Settings().Log.Lossy
		}
	}

	g, err := s.add(settings)
	if !s.succeeded(err) {
		done(Failed, core.TextReadFailed)
		return
	}
	if old != nil {
		s.remove(old)
	}

	// Submit the configuration before the group reads any events, so that it is written ahead of the first checkpoint.
	s.storeConfig(u, settings.Log != nil, done)
	s.readForGroup(g)
}

// Delete deletes a group on a stream, its checkpoint and its parked messages.
func (s *Service) Delete(u *access.User, stream, name string, done Done) {
	s.delete(u, stream, name, false, done)
}

// DeleteOnLog deletes a group on $all, its checkpoint and its parked messages.
func (s *Service) DeleteOnLog(u *access.User, name string, done Done) {
	s.delete(u, access.AllStreams, name, true, done)
}

func (s *Service) delete(u *access.User, stream, name string, onLog bool, done Done) {
	if !s.MayManage(u) {
		s.deny(done, textCreateDenied)
		return
	}
	badStream := s.checkStream(stream, onLog)
	if badStream != "" && s.node.Dialect.Generation >= core.Generation2110 {
		done(Failed, badStream)
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.find(stream, name)
	if g == nil || badStream != "" {
		done(DoesNotExist, noSuchGroup(name))
		return
	}

	s.remove(g)
	s.deleting[g.key]++
	s.node.DeleteAsync(g.checkpoint, core.ExpectAny, func(*messages.AppendCompleted) {
		s.runLater(func() {
			s.deleting[g.key]--
			if s.deleting[g.key] == 0 {
				delete(s.deleting, g.key)
			}
		})
	})
	s.node.DeleteAsync(g.parked, core.ExpectAny, func(*messages.AppendCompleted) {})

	s.storeConfig(u, onLog, done)
}
