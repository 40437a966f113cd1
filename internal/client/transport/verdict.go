package transport

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// callKind says what it would mean if the server got a request twice.
type callKind int

const (
	// A query changes nothing.
	query callKind = iota
	// A recognizable change takes effect once. Either the server recognizes the repeat, or we first look for the effect
	// of the earlier attempt: repeated does that for an append, and DoChecked for the others.
	recognizable
	// A blind change could take effect twice.
	blind
)

// kindOf returns the kind of a request, and the command of its reply, which is 0 if any reply will do.
func kindOf(c messages.Command) (_ callKind, reply messages.Command) {
	switch c {
	case messages.Ping:
		return query, messages.Pong
	case messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward,
		messages.ReadAllEventsForward, messages.ReadAllEventsBackward, messages.FilteredReadAllEventsForward,
		tcpext.GetGroupInfo:
		return query, c + 1
	case messages.FilteredReadAllEventsBackward:
		return query, messages.FilteredReadAllEventsBackwardCompleted
	case messages.Authenticate:
		return query, messages.Authenticated
	case messages.IdentifyClient:
		return query, messages.ClientIdentified
	case messages.SubscribeToStream, messages.FilteredSubscribeToStream, messages.ConnectToPersistentSubscription:
		return query, 0
	case messages.WriteEvents:
		return recognizable, messages.WriteEventsCompleted
	case messages.TransactionStart, messages.TransactionWrite, messages.TransactionCommit, messages.DeleteStream,
		messages.CreatePersistentSubscription, messages.DeletePersistentSubscription, messages.UpdatePersistentSubscription,
		messages.ScavengeDatabase, tcpext.AppendStreams:
		return blind, c + 1
	}
	return blind, 0
}

// ending says how an attempt has failed.
type ending int

const (
	rejected   ending = iota // the server has refused the request, and would do so again
	declined                 // the server cannot handle the request now
	unanswered               // the connection is lost, or the reply has not come in time
	undecided                // the server or a proxy has given up, and does not know the outcome
	unusable                 // the reply makes no sense to us, or we have stopped waiting for it
)

// endingOf returns the ending of an attempt that was sent and has failed with err.
func endingOf(err error) ending {
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return unusable
	case isNotHandled(err):
		return declined
	case errors.Is(err, errUndecided):
		return undecided
	case errors.Is(err, conn.ErrLost), errors.Is(err, conn.ErrTimeout):
		return unanswered
	case errors.Is(err, ErrProtocol), errors.Is(err, ErrMalfunction), errors.Is(err, conn.ErrAnswerTooLarge), errors.Is(err, ErrClosed):
		return unusable
	}
	return rejected
}

// mayHaveApplied reports whether an attempt with this ending may have changed what the server stores.
func (e ending) mayHaveApplied(kind callKind) bool {
	return kind != query && e != rejected && e != declined
}

// allowsResend reports whether it is safe and useful to send a request again after this ending.
// tests/rules/calls_test.go has the table.
func (e ending) allowsResend(kind callKind) bool {
	wouldEndAlike := e == rejected || e == unusable
	mayApplyTwice := kind == blind && e.mayHaveApplied(kind)
	return !wouldEndAlike && !mayApplyTwice
}

// needsBackoff reports whether the server gets time to recover before the next attempt. After a timeout or a lost
// connection, there has been delay enough.
func (e ending) needsBackoff() bool { return e != unanswered }
