package groupservice

import (
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// parkedMetadata is the template for the metadata that truncates a parked stream after a replay. The % is replaced by
// the number of the first message to keep.
const parkedMetadata = `{"$tb":%,"$acl":{"$r":"$admins","$w":"$admins","$d":"$admins","$mr":"$admins","$mw":"$admins"}}`

// parkedMessage is the JSON metadata of an event in a parked stream. It records when and why the message was parked.
type parkedMessage struct {
	Added  string `json:"added"`
	Reason string `json:"reason"`
	Number int64  `json:"subscriptionEventNumber,omitempty"`
}

// Park implements groups.Outputs. It appends a link to the message's event to the parked stream.
func (g *group) Park(m *groups.Message) {
	s := g.service
	e := messages.NewEvent{Type: core.TypeLink}
	if subject := m.Subject(); m.Followed && m.Target == nil {
		// The message is a link whose target is missing, so park a copy of that link.
		e.Data = core.EventData(subject.Encoded)
	} else {
		e.Data = []byte(strconv.FormatInt(subject.Number, 10) + "@" + subject.Stream)
	}
	e.Metadata = dotnet.EncodeIndented(&parkedMessage{Added: jsonTime(s.node.Now()), Reason: m.Reason(), Number: m.Record.Number})

	s.node.WriteAsync(g.parked, core.ExpectAny, e, func(a *messages.AppendCompleted) {
		written := a.Result == messages.Success
		s.runLater(func() {
			g.Parked(m, written)
			s.readForGroup(g)
		})
	})
}

// Replayed implements groups.Outputs.
func (g *group) Replayed(before int64) {
	data := strings.Replace(parkedMetadata, "%", strconv.FormatInt(before, 10), 1)
	g.service.node.WriteAsync(store.MetastreamPrefix+g.parked, core.ExpectAny, core.JSONEvent(core.TypeMetadata, []byte(data)), func(*messages.AppendCompleted) {})
}

// Replay redelivers a group's parked messages, up to but excluding the number stopAt in the parked stream. If stopAt is
// negative, it redelivers all of them. It fails if the group's filter has stopped the group.
func (s *Service) Replay(u *access.User, stream, name string, stopAt int64) (Result, string) {
	if !s.MayManage(u) {
		return AccessDenied, textReplayDenied
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.find(stream, name)
	if g == nil {
		return DoesNotExist, "Unable to locate '" + Key(stream, name) + "'"
	}
	if g.filterErr != nil { // a replay would truncate the parked stream, although a stopped group delivers nothing
		return Failed, g.filterErr.Error()
	}

	v := s.node.View()
	info, err := v.Info(g.parked)
	if !s.succeeded(err) {
		return Failed, core.TextReadFailed
	}

	if info.Exists() {
		before := info.Last + 1
		if stopAt >= 0 {
			before = min(before, stopAt)
		}
		g.Replay(before)
		s.readForGroup(g)
	}
	return Success, ""
}
