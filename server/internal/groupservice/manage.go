package groupservice

import (
	"cmp"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Result is the result of a request about a group, with its name in HTTP.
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

// Done gets the result of a change. It is called once: at once for a refusal, else by the writer after the commit. It
// must not block.
type Done func(result Result, reason string)

// Messages of refusals.
const (
	textCreateDenied = "You do not have permissions to create streams" // a delete is refused with this text too
	textUpdateDenied = "You do not have permissions to update the subscription"
	textReplayDenied = "You do not have permissions to replay messages"
	textDenied       = "Access Denied"
	textBadStream    = "Bad stream name."
	textOnlyGRPC     = "Persistent subscriptions to $all are only supported over gRPC through gRPC clients"
	textBadStart     = "Invalid Start From position: event number must be greater than or equal to -1."
	textBadBatch     = "Specified argument was out of the range of valid values. (Parameter 'ReadBatchSize may not be greater than or equal to BufferSize')"
	textTooMany      = "There are too many groups."
	textNotRunning   = "This node does not run persistent subscriptions. Send the request to the leader."
	textNotKept      = "The groups could not be stored: "
)

func noSuchGroup(name string) string { return "Group '" + name + "' does not exist." }

// MayManage reports whether a user may create, update, delete and replay groups.
func (s *Service) MayManage(u *access.User) bool {
	if s.node.Dialect.Generation >= core.Generation50 {
		return u.IsOperator()
	}
	return s.node.Access.Allowed(u, access.SettingsStream, access.Write)
}

// deny refuses a request of a user without the permission. Older versions have a message for each request.
func (s *Service) deny(done Done, text string) {
	if s.node.Dialect.Generation >= core.Generation20 {
		text = textDenied
	}
	done(AccessDenied, text)
}

// checkStream returns the text that refuses a stream which cannot have groups, "" for the others. onLog says that
// the request may mean a group on $all, which only those of gRPC can.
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

// checkSettings returns the text that refuses the settings of a new or changed group, "" if they are valid. Stored
// groups are not checked so strictly. To a read batch that is not smaller than the buffer, 20.10 never replies; here it
// is refused.
func (s *Service) checkSettings(settings *groups.Settings) string {
	g := s.node.Dialect.Generation
	if settings.GRPC {
		g = core.Generation2310
	}
	switch {
	case g >= core.Generation2110 && settings.StartFrom < -1:
		return textBadStart
	case g >= core.Generation20 && settings.ReadBatch >= settings.Buffer:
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
	switch wrong := s.checkSettings(settings); {
	case badStream != "":
		done(Failed, badStream)
	case !s.Running(): // the new group would be stored in the place of those that are not loaded
		done(Failed, textNotRunning)
	case s.byKey[Key(settings.Stream, settings.Group)] != nil:
		done(AlreadyExists, "Group '"+settings.Group+"' already exists.")
	case !groups.KnownStrategy(settings.Strategy):
		done(Failed, "Consumer strategy "+settings.Strategy+" does not exist.")
	case wrong != "":
		done(Failed, wrong)
	case len(s.entries) >= maxGroups:
		done(Failed, textTooMany)
	default:
		s.replace(u, nil, settings, done)
	}
}

// Update replaces a group by one with other settings. It continues from the last checkpoint, and forgets replayed
// messages, as a real server does. A group on $all keeps its filter.
func (s *Service) Update(u *access.User, settings *groups.Settings, done Done) {
	if !s.MayManage(u) {
		s.deny(done, textUpdateDenied)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.find(settings.Stream, settings.Group)
	badStream := s.checkStream(settings.Stream, settings.Log != nil)
	switch wrong := s.checkSettings(settings); {
	case badStream != "" && s.node.Dialect.Generation >= core.Generation2110:
		done(Failed, badStream)
	case g == nil, badStream != "":
		done(DoesNotExist, noSuchGroup(settings.Group))
	case !groups.KnownStrategy(settings.Strategy):
		done(Failed, "Consumer strategy "+settings.Strategy+" does not exist.")
	case wrong != "":
		done(Failed, wrong)
	default:
		s.replace(u, g, settings, done)
	}
}

// replace creates a group in the place of old, which may be nil.
func (s *Service) replace(u *access.User, old *group, settings *groups.Settings, done Done) {
	if l := settings.Log; l != nil {
		if l.FromEnd {
			l.Start = store.Position{Commit: s.node.View().At + 1}
		} else if ok, err := s.node.View().CanReadFrom(l.Start.Commit); s.succeeded(err) {
			l.BadStart = !ok
		}
		if l.Lossy = true; old != nil {
			l.Filter, l.Lossy = old.Settings().Log.Filter, old.Settings().Log.Lossy
		}
	}
	if old != nil {
		s.remove(old)
	}
	g, err := s.add(settings)
	if !s.succeeded(err) {
		done(Failed, core.TextReadFailed)
		return
	}
	s.storeConfig(u, settings.Log != nil, done)
	s.readForGroup(g) // it may write a checkpoint, which must not be stored without its group
}

// Delete deletes a group on a stream, its checkpoint and its parked messages.
func (s *Service) Delete(u *access.User, stream, name string, done Done) {
	s.delete(u, stream, name, false, done)
}

// DeleteOnLog is Delete for a group on $all.
func (s *Service) DeleteOnLog(u *access.User, name string, done Done) {
	s.delete(u, access.AllStreams, name, true, done)
}

func (s *Service) delete(u *access.User, stream, name string, onLog bool, done Done) {
	if !s.MayManage(u) {
		s.deny(done, textCreateDenied)
		return
	}
	bad := s.checkStream(stream, onLog)
	if bad != "" && s.node.Dialect.Generation >= core.Generation2110 {
		done(Failed, bad)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.find(stream, name)
	if g == nil || bad != "" {
		done(DoesNotExist, noSuchGroup(name))
		return
	}
	s.remove(g)
	s.deleting[g.key]++
	s.node.DeleteAsync(g.checkpoint, core.ExpectAny, func(*messages.AppendCompleted) {
		s.runLater(func() {
			if s.deleting[g.key]--; s.deleting[g.key] == 0 {
				delete(s.deleting, g.key)
			}
		})
	})
	s.node.DeleteAsync(g.parked, core.ExpectAny, func(*messages.AppendCompleted) {})
	s.storeConfig(u, onLog, done)
}
