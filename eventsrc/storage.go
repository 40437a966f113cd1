package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/subscription"
)

// Storage stores events in streams. On and Memory return one. The methods are safe for concurrent use. The names of streams
// are valid UTF-8.
type Storage interface {
	// Append stores events at the end of a stream, either all or none. expected is the number of the last event in the
	// stream, eventstore.NoStream for a stream without events, or eventstore.Any. If the stream has another last event,
	// the error matches eventstore.ErrWrongExpectedVersion. A program can repeat an Append with the same event ids and the
	// same expected version, if that is not Any. It then gets the first result, and nothing is stored twice.
	//
	// If the events may have been stored, eventstore.MaybeApplied must be true for the error: return an *eventstore.OpError
	// with Unknown set.
	Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData) (eventstore.WriteResult, error)
	// ReadPage returns at most count events of a stream. The first one has the number from. If that was deleted, it is the
	// next one that exists. The fields Events, Next, End and Last of the page must be set. For a stream without events, the
	// page is empty, End is true and Last is -1. Set NextCount if the next page should have fewer events, because they are
	// large.
	ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error)
	// Follow returns the events of a stream from a number on, and then each new one. It ends with an error, such as that
	// of the context.
	Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error]
	// TruncateBefore deletes the events of a stream whose numbers are less than number.
	TruncateBefore(ctx context.Context, stream string, number int64) error
}

// MultiAppender is a Storage that can change several streams atomically, which Transact needs. The results of On and Memory
// are one, and so are the storages of packages boltstorage and sqlstorage.
type MultiAppender interface {
	Storage
	// AppendStreams is Append for several streams: it stores all events or none, and only if each stream has its expected
	// version. A stream without events is only checked, and First and Last of its result are its expected version. The
	// caller names each stream once, does not use eventstore.Any, and gives at least one stream an event.
	//
	// If a stream has another last event, the error wraps a *eventstore.WrongExpectedVersionError with its name. The results
	// are in the order of the appends. Transact never repeats a call, so a storage need not recognize one.
	//
	// Without appends, AppendStreams changes nothing. Its error then matches errors.ErrUnsupported if the database behind the
	// storage cannot do this, and is nil otherwise. A storage that cannot check a stream without events must refuse such
	// a call with errors.ErrUnsupported, and store nothing.
	AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error)
}

// On returns a storage on an EventStore server or cluster. The options are used for each request. Reads always go to the
// leader, because a follower can miss the last events.
func On(client *eventstore.Client, opts ...eventstore.CallOption) Storage {
	if client == nil {
		panic("eventsrc: the client is nil")
	}
	return clientStorage{engine.OnServer(client, opts...)}
}

type clientStorage struct{ engine.Server }

func (s clientStorage) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error) {
	switch session := s.Client.Transport(); {
	case len(appends) > 0:
		return s.Client.AppendStreams(ctx, appends, s.Calls)
	case !session.Protocol().AppendStreams:
		return nil, fmt.Errorf("%w over TCP: connect with kurrentdb:// to a server from 25.1.1 on, preferably 26.1", errors.ErrUnsupported)
	case !session.AppendsToStreams():
		return nil, fmt.Errorf("%w on servers before 25.1.1: update the server, preferably to 26.1", errors.ErrUnsupported)
	}
	return nil, nil
}

func (s clientStorage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		sub, err := subscription.Open(ctx, s.Client, subscription.Config{
			Stream: stream, From: eventstore.At(from), CallOptions: []eventstore.CallOption{s.Calls},
		})
		if err != nil {
			yield(eventstore.ResolvedEvent{}, err)
			return
		}
		defer func() { _ = sub.Close() }()
		sub.Events(ctx)(yield)
	}
}

func (s clientStorage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	return s.Client.TruncateBefore(ctx, stream, number, s.Calls)
}
