package subscription

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Kind says what a Notice reports.
type Kind int

// The kinds of notices. NoticeCaughtUp and NoticeFellBehind alternate.
const (
	// NoticeCaughtUp: Recv has returned all events that the stream had. New events follow as they are written.
	NoticeCaughtUp Kind = iota
	// NoticeFellBehind: the subscription has to read pages again, because Recv was called too rarely or the connection
	// was lost. Err says which.
	NoticeFellBehind
	// NoticeNoStream: the stream does not exist yet. The subscription waits for its first event. If a projection of the
	// server writes the stream, as that of a category, Err names the options that start the projection.
	NoticeNoStream
	// NoticeSoftDeleted: the stream is soft-deleted. The subscription waits for the next event. The server does not
	// report that a stream is deleted while the subscription is live, so the notice then comes only when the
	// subscription reads again.
	NoticeSoftDeleted
	// NoticeRecreated: a soft-deleted stream has a new event, which Recv returns next. Event numbers continue after
	// those of the deleted events.
	NoticeRecreated
	// NoticeResubscribed: the server has confirmed the subscription again, after a lost connection or too many events
	// that waited for Recv.
	NoticeResubscribed
	// NoticeBeyond: the checkpoint is not within the history of the stream, because the database was restored from a
	// backup or replaced, or a leader has lost events. The subscription does not deliver new events up to the checkpoint.
	// Err says what it has found:
	//
	//   - ErrBeyondEnd: the checkpoint is after the last event. With RequireLeader(false) the node may also be a follower
	//     that does not have the last events yet.
	//   - eventstore.ErrHistoryChanged: another event is in the place of the last one that the subscription has received.
	NoticeBeyond
	// NoticeRetrying: a read or an attempt to subscribe again has failed with an error of the server that can end by
	// itself. Err is the error. The subscription tries again until it succeeds, and reports this once.
	NoticeRetrying
)

// Older names of the same constants.
const (
	// CaughtUp is NoticeCaughtUp.
	//
	// Deprecated: use NoticeCaughtUp.
	CaughtUp = NoticeCaughtUp
	// FellBehind is NoticeFellBehind.
	//
	// Deprecated: use NoticeFellBehind.
	FellBehind = NoticeFellBehind
	// NoStream is NoticeNoStream.
	//
	// Deprecated: use NoticeNoStream.
	NoStream = NoticeNoStream
	// SoftDeleted is NoticeSoftDeleted.
	//
	// Deprecated: use NoticeSoftDeleted.
	SoftDeleted = NoticeSoftDeleted
	// Recreated is NoticeRecreated.
	//
	// Deprecated: use NoticeRecreated.
	Recreated = NoticeRecreated
	// Resubscribed is NoticeResubscribed.
	//
	// Deprecated: use NoticeResubscribed.
	Resubscribed = NoticeResubscribed
	// Beyond is NoticeBeyond.
	//
	// Deprecated: use NoticeBeyond.
	Beyond = NoticeBeyond
)

// ErrBeyondEnd says that a checkpoint is after the last event of the stream. It is an Err of NoticeBeyond, and a
// listener ends with it.
var ErrBeyondEnd = errors.New("the checkpoint is beyond the end of the stream")

// ErrBeyond is ErrBeyondEnd.
//
// Deprecated: use ErrBeyondEnd.
var ErrBeyond = ErrBeyondEnd

// String returns the name of the constant without its prefix: "CaughtUp".
func (k Kind) String() string {
	return [...]string{"CaughtUp", "FellBehind", "NoStream", "SoftDeleted", "Recreated", "Resubscribed", "Beyond", "Retrying"}[k]
}

// Notice reports a change of the subscription that is not an event.
type Notice struct {
	Kind       Kind
	Stream     string
	Checkpoint eventstore.Checkpoint // where the subscription is
	Err        error                 // the reason of NoticeFellBehind, NoticeBeyond and NoticeRetrying, and of some NoticeNoStream
}

// String returns the notice in one line.
func (n Notice) String() string {
	s := fmt.Sprintf("%v %q %v", n.Kind, n.Stream, n.Checkpoint)
	if n.Err != nil {
		s += ": " + n.Err.Error()
	}
	return s
}

func (s *Subscription) notify(kind Kind, err error) {
	if s.cfg.OnNotice != nil {
		s.cfg.OnNotice(Notice{Kind: kind, Stream: s.cfg.Stream, Checkpoint: s.Checkpoint(), Err: err})
	}
}
