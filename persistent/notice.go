package persistent

import (
	"errors"
	"fmt"
	"log/slog"
)

// Kind says what a Notice reports.
type Kind int

// The kinds of notices.
const (
	// NoticeJoined: the server has confirmed the subscription for the first time.
	NoticeJoined Kind = iota
	// NoticeLost: the connection was lost, the server dropped the subscription, or more messages arrived than the
	// window allows. Err says which. Messages that were not acknowledged are delivered again, to this client or
	// another. Servers from 20.10.2 on count a lost connection as a failure of these messages, and park those that have
	// no retry left; see Settings.MaxRetries.
	NoticeLost
	// NoticeRejoined: the server has confirmed the subscription again.
	NoticeRejoined
	// NoticeNotJoined: the server has not confirmed for Config.StallAfter, or the group has no room. Err says which.
	// The subscription keeps trying. There is one such notice after each loss.
	NoticeNotJoined
	// NoticeWindowFull: the window is full, and for Config.StallAfter no message was acknowledged or given back.
	// Handlers hang, or Ack was not called. The server sends nothing until that changes. The notice is not repeated
	// until a message is acknowledged or given back.
	NoticeWindowFull
	// NoticeFailed: a handler of Run returned an error that is not a NackError, or panicked. Err is that error. The
	// message was given back. If that was its last retry, it is parked; see Config.MaxRetries.
	NoticeFailed
	// NoticeNoStream: the stream does not exist yet. The subscription waits for its first event. If a projection of the
	// server writes the stream, as that of a category, Err names the options that start the projection. The notice is not
	// repeated while this lasts.
	NoticeNoStream
)

// Older names of the same constants.
const (
	// Joined is NoticeJoined.
	//
	// Deprecated: use NoticeJoined.
	Joined = NoticeJoined
	// Lost is NoticeLost.
	//
	// Deprecated: use NoticeLost.
	Lost = NoticeLost
	// Rejoined is NoticeRejoined.
	//
	// Deprecated: use NoticeRejoined.
	Rejoined = NoticeRejoined
	// NotJoined is NoticeNotJoined.
	//
	// Deprecated: use NoticeNotJoined.
	NotJoined = NoticeNotJoined
	// WindowFull is NoticeWindowFull.
	//
	// Deprecated: use NoticeWindowFull.
	WindowFull = NoticeWindowFull
	// Failed is NoticeFailed.
	//
	// Deprecated: use NoticeFailed.
	Failed = NoticeFailed
)

// String returns the name of the constant without its prefix: "Joined".
func (k Kind) String() string {
	return [...]string{"Joined", "Lost", "Rejoined", "NotJoined", "WindowFull", "Failed", "NoStream"}[k]
}

// Notice reports a change of the subscription that is not a message.
type Notice struct {
	Kind          Kind
	Stream, Group string
	Err           error
	Message       *Message // of NoticeFailed
	InFlight      int      // messages that were delivered and not answered
	Unsent        int      // of NoticeLost: acknowledgements that were not sent; their messages are delivered again
}

// String returns the notice in one line.
func (n Notice) String() string {
	s := fmt.Sprintf("%v %q", n.Kind, n.Stream+"::"+n.Group)
	if n.InFlight > 0 {
		s += fmt.Sprintf(", %d in flight", n.InFlight)
	}
	if n.Unsent > 0 {
		s += fmt.Sprintf(", %d acks not sent", n.Unsent)
	}
	if event := n.event(); event != "" {
		s += fmt.Sprintf(", event %s, retries %d", event, n.Message.Retries)
	}
	if n.Err != nil {
		s += ": " + n.Err.Error()
	}
	return s
}

// event returns the event of the message, such as 7@orders, or "". A parked message has the same event number and
// stream.
func (n Notice) event() string {
	switch {
	case n.Message == nil:
		return ""
	case n.Message.Event != nil:
		return fmt.Sprintf("%d@%s", n.Message.Event.Number, n.Message.Event.Stream)
	case n.Message.Link != nil:
		return fmt.Sprintf("%d@%s", n.Message.Link.Number, n.Message.Link.Stream)
	}
	return ""
}

// notify calls OnNotice, one call at a time. The caller must not hold mu. It also logs what keeps the subscription from
// its work.
func (s *Subscription) notify(n Notice) {
	n.Stream, n.Group = s.cfg.Stream, s.cfg.Group
	if n.Kind == NoticeLost || n.Kind == NoticeNotJoined || n.Kind == NoticeNoStream && n.Err != nil {
		s.logProblem(n)
	}
	if s.cfg.OnNotice != nil {
		s.noticeLock <- struct{}{}
		defer func() { <-s.noticeLock }()
		s.cfg.OnNotice(n)
	}
}

// logProblem logs a notice at once, and then after growing pauses while more of its kind follow. After a minute without one,
// the next one is logged at once. The caller must not hold mu.
func (s *Subscription) logProblem(n Notice) {
	s.mu.Lock()
	due, since := s.reminders[n.Kind].Due()
	s.reminders[n.Kind].Over()
	s.mu.Unlock()
	if due {
		s.loggerOf(n.Message).Warn("a persistent subscription has a problem",
			slog.String("notice", n.Kind.String()), slog.Time("since", since), slog.Any("err", n.Err))
	}
}

// logGivenBack logs each message that is parked, and reports the others as failed. The caller must not hold mu.
func (s *Subscription) logGivenBack(a Action, reason string, all []*Message) {
	for _, m := range all {
		switch {
		case a == ActionPark, a == ActionRetry && s.isLastRetry(m, s.settings.last.Load()):
			s.loggerOf(m).Warn("a message is parked", slog.Int("retries", m.Retries), slog.String("err", reason))
		case a == ActionRetry:
			s.logProblem(Notice{Kind: NoticeFailed, Err: errors.New(reason), Message: m})
		}
	}
}

// loggerOf is logger with the event of m, if m is not nil.
func (s *Subscription) loggerOf(m *Message) *slog.Logger {
	if event := (Notice{Message: m}).event(); event != "" {
		return s.logger(slog.String("event", event))
	}
	return s.logger()
}
